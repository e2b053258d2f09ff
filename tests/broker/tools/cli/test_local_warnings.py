"""The warnings that `cluster start` and `cluster run` print. No node is started."""

from contextlib import closing

import pytest

from millstream.broker.tools.cli.cluster.local_cluster import LocalCluster
from millstream.broker.tools.cli.settings_for_tests import settings_for_tests


@pytest.mark.parametrize("has_data", [False, True], ids=["new", "restarted"])
@pytest.mark.parametrize(("line", "count"), [('a:1,"b\nc:d"', 1), ("a:x", 0)], ids=["doubtful", "correct"])
def test_only_doubtful_seed_data_gets_a_warning(tmp_path, has_data, line, count):
    (tmp_path / "seed.txt").write_text(line)
    (tmp_path / "setup.yaml").write_text('topics: {orders: {records: {file: seed.txt, key_separator: ":"}}}')
    if has_data:
        (tmp_path / "node-1" / "data").mkdir(parents=True)
    settings = {**settings_for_tests(tmp_path), "setup.file": str(tmp_path / "setup.yaml")}

    with closing(LocalCluster(tmp_path, node_count=1, first_port=0, settings=settings)) as cluster:
        assert ["seed.txt, line 1" in each for each in cluster.warnings] == [True] * count
