"""DescribeLogins (private API key 10011): who can log in to this broker, and who needs no ACL.

Commands and the console ask before they delete users or ACLs. SCRAM users have their own API.
"""

from __future__ import annotations

from millstream.broker.config import parse_super_users
from millstream.broker.config.node_settings import BETWEEN_PROCESSES
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.network.request import ANONYMOUS, RequestContext
from millstream.broker.security import SCRAM_MECHANISMS, Resource
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.messages.internal import DescribeLoginsRequest, DescribeLoginsResponse


def handle(services: Services, context: RequestContext, request: DescribeLoginsRequest) -> DescribeLoginsResponse:
    # No entry in the audit log: a command asks on its own, also for users who may only set quotas.
    if not is_allowed(services, context, permission_of(PrivateApiKey.DESCRIBE_LOGINS, Resource.CLUSTER)):
        raise KafkaError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    config = services.config
    listeners = [config.security_of(each.name) for each in config.listeners if each.name != BETWEEN_PROCESSES]
    is_open = any(
        not (each.uses_sasl or (each.uses_tls and each.settings.ssl_client_auth == "required")) for each in listeners
    )
    # The processes of one machine log in to each other with a password that no person has.
    if config.inter_broker_listener_name != BETWEEN_PROCESSES:
        listeners += [config.security_of(each.name) for each in config.controller_listeners]
    mechanisms = {name for each in listeners if each.uses_sasl for name in each.settings.sasl_enabled_mechanisms}
    if config.admin_port >= 0 and config.admin_console_changes_enable:
        mechanisms.update(SCRAM_MECHANISMS)
    users = {user for each in listeners if (plain := each.login_modules.get("PLAIN")) for user in plain.users}
    if is_open:
        users.add(ANONYMOUS.removeprefix("User:"))
    has_certificates = any(
        each.uses_tls and not each.uses_sasl and each.settings.ssl_client_auth != "none" for each in listeners
    )
    tokens, now_ms = services.metadata.image.delegation_tokens.values(), services.clock.now_ms()
    return DescribeLoginsResponse(
        has_authorizer=services.authorizer is not None,
        allows_without_acl=config.allow_everyone_if_no_acl_found,
        super_users=sorted(parse_super_users(config.super_users)),
        scram_mechanisms=sorted(mechanisms.intersection(SCRAM_MECHANISMS)),
        users=sorted(users),
        token_owners=sorted({each.owner.removeprefix("User:") for each in tokens if each.expires_ms >= now_ms}),
        has_any_name=has_certificates or bool(mechanisms - {"PLAIN", *SCRAM_MECHANISMS}),
    )
