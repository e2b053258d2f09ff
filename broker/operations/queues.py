"""Pauses and resumes a share group. `redrives.py` redrives its failed jobs, and `groups.py` resets it."""

from __future__ import annotations

from millstream.broker.client.client import Client
from millstream.broker.client.configs import Alterations, describe_configs, is_set
from millstream.broker.client.errors import ClientError, ignoring
from millstream.broker.client.groups import is_share_group
from millstream.broker.config.group_configs import PAUSE
from millstream.broker.operations.settings import SettingsChange
from millstream.protocol import ErrorCode
from millstream.protocol.config_numbers import ResourceType


def plan_pause(client: Client, group: str, *, paused: bool, may_describe: bool = True) -> SettingsChange:
    """Raises ClientError if there is no such queue, as far as the user may describe it."""
    with ignoring(ErrorCode.GROUP_AUTHORIZATION_FAILED, ErrorCode.TOPIC_AUTHORIZATION_FAILED):
        # A group can have the setting before its first member.
        if may_describe and not is_share_group(client, group) and (paused or not _has_setting(client, group)):
            hint = "; a consumer group pauses when its consumers stop" if paused else ""
            raise ClientError(f"there is no share group {group}{hint}")
    change = Alterations(set={PAUSE: "true"}) if paused else Alterations(delete=[PAUSE])
    title = f"{'Pause' if paused else 'Resume'} the queue {group}"
    return SettingsChange(title=title, kind=ResourceType.GROUP, resource=group, alterations=change)


def _has_setting(client: Client, group: str) -> bool:
    return any(map(is_set, describe_configs(client, ResourceType.GROUP, group, keys=[PAUSE])))
