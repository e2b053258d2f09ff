"""Settings of mirrors."""

from __future__ import annotations

from millstream.broker.operations.mirror_settings import parse_settings
from millstream.broker.text.mirror_secrets import shown


def test_login_of_the_registry_is_in_no_text_for_people() -> None:
    texts = {"bootstrap.servers": "h:1", "schema.registry.basic.auth.user.info": "alice:tr0ub4dor"}
    settings = parse_settings(texts)
    assert settings.schema_registry_basic_auth_user_info == "alice:tr0ub4dor"
    assert "tr0ub4dor" not in repr(settings) + str(shown(texts))
