"""Who may use the console.

Without security, everybody on this machine may: they can do the same with any Kafka client. If clients have to log in,
visitors have to log in as well.
"""

from __future__ import annotations

from millstream.broker.config import BrokerConfig, clients_need_login
from millstream.broker.text.hosts import is_loopback


def needs_login(config: BrokerConfig) -> bool:
    if clients_need_login(config.authorizer_class_name, config.listeners):
        return True
    return not is_loopback(config.admin_host) and not config.admin_console_remote_enable


def why_no_console(config: BrokerConfig) -> str:
    """Why this node serves no console. Empty if it does."""
    if is_loopback(config.admin_host) or config.admin_ssl_enable or not needs_login(config):
        return ""
    return (
        f"the console is off, because other machines can reach {config.admin_host}, and passwords would cross the "
        "network without encryption. Set admin.ssl.enable=true or admin.host=127.0.0.1. If clients need no login, "
        "admin.console.remote.enable=true allows the console without one, too"
    )
