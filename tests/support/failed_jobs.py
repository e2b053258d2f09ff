"""Dead letters, as if the jobs of a share group had failed."""

from millstream.broker.client.producer import Producer
from millstream.broker.client.share_groups import set_start_offsets
from support.processes.share_consumers import configure_group


def fail_jobs(node, group, jobs, *, with_copies=True):
    """Writes a dead letter for each topic and offset. The share group reads the topic with its own name."""
    if not node.services.metadata.image.topic(queue := f"dlq.{group}"):
        node.create(queue)
    set_start_offsets(node.client, group, {(group, 0): node.end_offset(group)})
    configure_group(node.bootstrap, group, errors_deadletterqueue_topic_name=queue)
    producer, values = Producer(node.client, queue), {topic: node.read(topic) for topic in dict(jobs)}
    for topic, offset in jobs:
        about = {"topic": topic, "partition": 0, "offset": offset, "group": group, "delivery.count": 5, "message": ""}
        value = values[topic][offset].encode() if with_copies else None
        producer.add(value, value, [(f"__dlq.errors.{name}", str(each).encode()) for name, each in about.items()])
    producer.flush()
