from itertools import pairwise

from support.processes.former_version import releases

from millstream.broker.network.releases import PREVIOUS_RELEASE, release_rank


def test_previous_release_is_the_last_one_before_this_version():
    assert releases()[-1][0] == PREVIOUS_RELEASE


def test_releases_are_ordered_by_their_numbers():
    ordered = ["", "0.9.0", "0.12.0-dev", "0.12.0", "0.12.1", "0.13.0-dev", "0.13.0", "1.0.0"]
    assert all(release_rank(older) < release_rank(newer) for older, newer in pairwise(ordered))
