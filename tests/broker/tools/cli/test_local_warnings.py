"""The warnings that `cluster start` and `cluster run` print. No node is started."""

from contextlib import closing

import pytest

from millstream.broker.tools.cli.cluster.local_cluster import LocalCluster
from millstream.broker.tools.cli.settings_for_tests import settings_for_tests


@pytest.mark.parametrize("has_data", [False, True], ids=["new", "restarted"])
@pytest.mark.parametrize(("line", "count"), [("1700000000", 1), ("1700000000000", 0)], ids=["doubtful", "correct"])
def test_only_doubtful_seed_data_gets_a_warning(tmp_path, has_data, line, count):
    (tmp_path / "seed.txt").write_text(line)
    (tmp_path / "time.avsc").write_text('{"type": "long", "logicalType": "timestamp-millis"}')
    (tmp_path / "setup.yaml").write_text("{topics: {orders: {records: seed.txt}}, schemas: {orders-value: time.avsc}}")
    if has_data:
        (tmp_path / "node-1" / "data").mkdir(parents=True)
    own = {"setup.file": str(tmp_path / "setup.yaml"), "schema.registry.enable": "true"}
    settings = {**settings_for_tests(tmp_path), **own}

    with closing(LocalCluster(tmp_path, node_count=1, first_port=0, settings=settings)) as cluster:
        assert ["seed.txt, line 1" in each for each in cluster.warnings] == [True] * count
