"""The plan for mirrors. A node compares their settings, because it never shows their passwords."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.operations.mirror_settings import DEFINITIONS
from millstream.broker.operations.mirrors import MirrorDeclaration, plan_declaration
from millstream.broker.setup.description import Mirror, SetupError
from millstream.broker.setup.plan import Change, HeldMirrorSetting, SetupPlan, refused_at
from millstream.broker.text.mirror_secrets import is_secret
from millstream.broker.wire.mirror_commands import DeclareMirror
from millstream.protocol.api_keys import PrivateApiKey

_ADDRESS, _DIRECTION = "bootstrap.servers", "mirror.direction"


def plan_mirrors(plan: SetupPlan, client: Client, mirrors: Mapping[str, Mirror], *, checks_now: bool) -> None:
    """`checks_now`: see `DeclareMirror`."""
    for name, mirror in mirrors.items():
        if PrivateApiKey.MIRRORS not in client.any().api_versions:
            raise SetupError(mirror.place, "only Millstream runs mirrors: apply this entry to the Millstream cluster")
        command = DeclareMirror(name, mirror.texts, checks_now, declared=list(mirrors))
        with refused_at(mirror.place):
            declaration = plan_declaration(client, command)
        found = declaration.difference
        if found.conflict:
            plan.conflicts.append(f"{mirror.place}: mirror {name} stays as it is: {found.conflict}")
            plan.held_back += [
                HeldMirrorSetting(name, key, text, found.former_name) for key, text in mirror.texts.items()
            ]
        elif found.changed or found.former_name:
            renamed = [f"renamed from {found.former_name}"] if found.former_name else []
            detail = ", ".join([*renamed, *_described(mirror.texts, found.changed)])
            change = Change("create" if found.is_new else "alter", "mirror", name, detail)
            plan.add(change, partial(_declare, client, mirror, declaration, plan.warnings))


def _declare(client: Client, mirror: Mirror, declaration: MirrorDeclaration, warnings: list[str]) -> bool:
    with refused_at(mirror.place):
        made = declaration.apply(client).done
    warnings += [f"mirror {mirror.name}: {each}" for each in made.warnings]
    return bool(made.changed or made.former_name)


def _described(texts: Mapping[str, str], keys: Iterable[str]) -> Iterable[str]:
    """Settings of the connection have no value here: it may be a password or a certificate."""
    for key in keys:
        if key == _ADDRESS:
            yield f"{'to' if texts.get(_DIRECTION) == 'out' else 'from'} {texts[key]}"
        elif key != _DIRECTION:
            yield f"{key}={texts[key]}" if key in DEFINITIONS and not is_secret(key) else key
