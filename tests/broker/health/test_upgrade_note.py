"""An unfinished upgrade is named, and a finished one is not."""

from millstream.broker.health.upgrade import upgrade_note


def test_older_nodes_are_named():
    assert "node 2 runs an older release" in upgrade_note(33, {1: 34, 2: 33, 3: 34})
    assert "nodes 1, 3 run an older release" in upgrade_note(32, {1: 32, 2: 34, 3: 33})


def test_older_release_is_named_when_it_supports_the_same_level():
    levels = {1: 34, 2: 34, 3: 34}

    assert "node 2 runs an older" in upgrade_note(34, levels, {1: "0.10.0", 2: "0.9.1", 3: "0.10.0"})
    assert "node 1 runs an older" in upgrade_note(34, levels, {1: "0.7.0-dev", 2: "0.7.0"})
    assert upgrade_note(34, levels, {1: "0.7.0", 2: "0.7.0", 3: "custom"}) == ""


def test_finished_upgrade_has_no_note():
    assert upgrade_note(34, {1: 34, 2: 34}) == upgrade_note(33, {1: 33}) == upgrade_note(34, {}) == ""
