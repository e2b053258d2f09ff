"""An in-sync set proposal that outlasts its controller admits no replica that has failed meanwhile."""

from __future__ import annotations

import errno

import pytest

from millstream.broker.config import MIN_ISR


@pytest.mark.exhaustive
def test_new_controller_admits_no_replica_before_the_report_of_its_broker(site):
    site.start({MIN_ISR: "1"}, nodes=2, controllers=1, replicas="1:2")
    sick, controller, network = site.nodes[2], site.nodes[3], site.world.network
    disk = sick.machine.disk
    fault = disk.fail("write", errno.EIO, path_part="orders-0", times=-1)
    site.until(site.accepts_writes)
    site.world.run_for(1)
    controller.kill()
    fault.times = 0
    [partition] = [each for each in site.nodes[1].node._partitions if str(each) == "orders-0"]
    site.until(lambda: partition.leading and partition.leading.proposal)
    disk.remove_directory("data/orders-0")
    disk.fail("make_directory", errno.EACCES, path_part="orders-0", times=-1)
    site.world.run_for(30)

    network.cut(sick.machine.name, controller.machine.name)
    controller.start()
    site.until(lambda: partition.leading and not partition.leading.proposal)

    assert partition.leading.isr == (1,)
    network.restore_all()
    disk.forget_faults()
    site.restart(2)
    site.until(lambda: len(site.partition.isr) == 2)
