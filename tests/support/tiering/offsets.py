"""Asks a node where the records of a tiered topic begin."""

from millstream.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from support.faults.wire import Wire


def listed_offset(broker, topic, timestamp):
    """The offset in partition 0 for a timestamp such as EARLIEST_LOCAL. -1 after an error."""
    partition = ListOffsetsPartition(partition_index=0, timestamp=timestamp)
    with Wire(broker.bootstrap) as wire:
        answer = wire.call(ListOffsetsRequest(topics=[ListOffsetsTopic(name=topic, partitions=[partition])]), 8)
    return answer.topics[0].partitions[0].offset
