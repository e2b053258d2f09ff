"""ConsumerGroupHeartbeat (API key 68): joins a consumer group and gets partitions (KIP-848).

In v1, members choose their own ids (KIP-1082), and can subscribe with a regular expression.

Members of the classic protocol can be in the same group (`group.consumer.migration.policy`).

Unlike Kafka:
- a member that was removed before its group became a classic group gets UNKNOWN_MEMBER_ID and joins again, if the
  policy allows it. Kafka returns GROUP_ID_NOT_FOUND, which ends Java's consumer.
- regular expressions may contain lookaheads and backreferences. They may have 4096 characters, and a{100} counts as
  100 of them. A list of names may have 16384. Some braces that are text in RE2/J have a meaning, as in a{,3}.
- the first heartbeat with a regular expression already gets partitions, so that the consumer starts sooner. A change of
  ACLs changes the matching topics within seconds. Kafka needs up to `group.consumer.regex.refresh.interval.ms`.
"""

from __future__ import annotations

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed, require, require_all
from millstream.broker.metadata import GROUP_VERSION, finalized
from millstream.broker.network.request import Answer, HandlerResult, RequestContext
from millstream.broker.security import DESCRIBE_TOPIC, READ_GROUP
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.consumer_groups import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
from millstream.protocol.messages.groups import CONSUMER_PROTOCOL


def handle(
    services: Services, context: RequestContext, request: ConsumerGroupHeartbeatRequest
) -> HandlerResult[ConsumerGroupHeartbeatResponse]:
    check_enabled(services)
    require(services, context, READ_GROUP, request.group_id)
    topic_count = len(request.subscribed_topic_names or ())
    return services.slices.finish_or_run(_heartbeat(services, context, request), topic_count)


def _heartbeat(
    services: Services, context: RequestContext, request: ConsumerGroupHeartbeatRequest
) -> Steps[Answer[ConsumerGroupHeartbeatResponse]]:
    yield from require_all(services, context, DESCRIBE_TOPIC, request.subscribed_topic_names or ())
    return services.groups.consumer.heartbeat(
        context,
        request,
        lambda topic: is_allowed(services, context, DESCRIBE_TOPIC, topic),
        services.metadata.image.acls,
    )


def check_enabled(services: Services) -> None:
    """Raises UNSUPPORTED_VERSION if a setting or the feature group.version switches the consumer protocol off."""
    if CONSUMER_PROTOCOL not in services.config.group_coordinator_rebalance_protocols:
        raise KafkaError(
            ErrorCode.UNSUPPORTED_VERSION,
            "the consumer protocol is switched off by group.coordinator.rebalance.protocols",
        )
    if not finalized(services.metadata.image)[GROUP_VERSION]:
        raise KafkaError(
            ErrorCode.UNSUPPORTED_VERSION,
            "the consumer protocol needs the feature group.version=1: run `millstream features upgrade "
            "group.version=1`",
        )
