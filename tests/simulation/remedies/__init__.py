"""Every health warning is caused, and then ended by what its text says. `test_remedies.py` has the table.

A row is a generator. It causes the warning, yields the other kinds that are true then, and applies the remedy:

    def broker_is_started(site):
        site.start()
        site.nodes[3].kill()
        finding = yield {Kind.PARTITIONS_UNDER_REPLICATED}
        assert "Start it" in finding.advice
        site.nodes[3].start()
"""
