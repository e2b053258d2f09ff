"""How the name in a certificate, or that of a Kerberos principal, becomes the name of a user."""

from __future__ import annotations

import logging
import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from millstream.broker.text.config_errors import ConfigError
from millstream.broker.text.patterns import EVENT_LOOP_S_MAX, MatchingTime, compile_pattern

if TYPE_CHECKING:
    from regex import Match, Pattern

logger = logging.getLogger(__name__)

_PART = r"((?:\\.|[^\\/])*)"
# Patterns contain commas, so the rules cannot be split at them.
_RULE = re.compile(rf"\s*(?:(DEFAULT)|RULE:{_PART}/{_PART}/([LU]?))\s*(?:,|$)", re.DOTALL)
# The parts of a replacement that Java's `Matcher.appendReplacement` interprets.
_REFERENCE = re.compile(r"\\(?P<escaped>.)|\$(?P<digits>[0-9]+)|\$\{(?P<name>\w+)\}|[$\\]", re.DOTALL)
# How sed and Python insert a group.
_OTHER_REFERENCE = re.compile(r"\\(?:[0-9]|g<)")
# What `compile_pattern` reads otherwise than Java: a class within a class, an intersection, the flag U, some escapes.
_ESCAPES = r"\\[0v]|\\[1-7][0-7]|\\b\{g\}"
_UNLIKE_JAVA = re.compile(
    rf"(?P<unlike>{_ESCAPES}|\(\?[-\w]*U[-\w]*[:)]|\[\^?+\]?+(?:\\[^0v]|[^\\\]])*?(?:\[|&&|{_ESCAPES}))|\\.", re.DOTALL
)
# The later rules are not tried, because they could give the name of another user.
_TOO_SLOW = "%s takes too long for the name %r, so the login is refused"
_AMBIGUOUS = (
    "the login of %r is refused, because its rule in ssl.principal.mapping.rules means the user %r, but %r in Kafka: "
    "enclose the pattern in ^(?: and )$"
)


@dataclass(frozen=True, slots=True)
class _Rule:
    """One rule of ssl.principal.mapping.rules. `pattern` is None for DEFAULT."""

    pattern: Pattern[str] | None
    replacement: str = ""
    case: str = ""

    def apply(self, name: str, matching: MatchingTime) -> str | None:
        """The user name, or None if the rule does not apply. It is empty if the login must be refused."""
        if self.pattern is None:
            return name
        match = matching.run(self.pattern.fullmatch, name)
        if match is None:
            return None
        result = expand(self.replacement, match)
        # Kafka replaces every match in the name. For `RULE:.*/guest/`, these are the name and its end.
        if result != (of_kafka := matching.run(self.pattern.sub, partial(expand, self.replacement), name)):
            logger.warning(_AMBIGUOUS, name, result, of_kafka)
            return ""
        return {"L": result.lower(), "U": result.upper()}.get(self.case, result)


class PrincipalRules:
    """ssl.principal.mapping.rules, for certificates.

        RULE:^CN=(.*?),.*$/$1/L, DEFAULT

    `RULE:pattern/replacement/` has an optional L or U at its end for lower or upper case. The pattern must match the
    whole name. The first rule that matches is used. DEFAULT is the name itself. A name is refused if no rule
    matches, or if its user would be empty.
    """

    def __init__(self, key: str, text: str) -> None:
        """Parse the value of the setting `key`. Raises ConfigError."""
        self._key = key
        self._rules: list[_Rule] = []
        position, text = 0, text.strip() or "DEFAULT"
        while position < len(text):
            match = _RULE.match(text, position)
            if match is None:
                raise ConfigError(
                    f"{key}: {text[position:]} is not valid: it must be DEFAULT or RULE:pattern/replacement/", key=key
                )
            default, pattern, replacement, case = match.groups()
            try:
                rule = _Rule(None if default else compile_pattern(pattern), replacement or "", case or "")
            except ValueError as error:
                raise ConfigError(f"{key}: {error}", key=key) from None
            if rule.pattern is not None and (
                problem := _unlike_java(pattern) or _wrong_reference(rule.replacement, rule.pattern, keeps_numbers=True)
            ):
                raise ConfigError(f"{key}: {problem}", key=key)
            self._rules.append(rule)
            position = match.end()

    def user_of(self, name: str) -> str | None:
        """The user with this name in the certificate. None if it is refused."""
        matching = MatchingTime(EVENT_LOOP_S_MAX)
        try:
            users = (rule.apply(name, matching) for rule in self._rules)
            return next((user for user in users if user is not None), None) or None
        except TimeoutError:
            logger.warning(_TOO_SLOW, self._key, name)
            return None


def expand(replacement: str, match: Match[str]) -> str:
    """Insert the groups of `match` where `replacement` has Java's `$1` or `${name}`."""

    def expanded(reference: re.Match[str]) -> str:
        if (found := _group_of(reference, match.re)) is None:
            return reference["escaped"] or reference[0]
        group, rest = found
        return (match[group] or "") + rest

    return _REFERENCE.sub(expanded, replacement)


def _group_of(reference: re.Match[str], pattern: Pattern[str]) -> tuple[int | str, str] | None:
    """The group that a reference inserts, and the text behind it. None if it inserts none.

    Further digits belong to the number while there is such a group, otherwise they are text."""
    if reference["name"] in pattern.groupindex:
        return reference["name"], ""
    digits = reference["digits"] or ""
    lengths = [length for length in range(1, len(digits) + 1) if int(digits[:length]) <= pattern.groups]
    return (int(digits[: lengths[-1]]), digits[lengths[-1] :]) if lengths else None


def _wrong_reference(replacement: str, pattern: Pattern[str], *, keeps_numbers: bool) -> str:
    """Why the replacement would give different names the same user by mistake, or "".

    `keeps_numbers`: as in Kafka's rules for certificates, `$4` is text if there is no such group."""
    references = list(_REFERENCE.finditer(replacement))
    inserts_group = any(_group_of(each, pattern) for each in references)
    for each in references:
        if each["escaped"]:
            is_text = inserts_group or not _OTHER_REFERENCE.match(replacement, each.start())
        else:
            is_text = inserts_group and keeps_numbers and each["digits"] is not None
        if not is_text and _group_of(each, pattern) is None:
            return (
                f"{each[0]} in the replacement {replacement} is no group of the pattern. Write $1 or ${{name}} for a "
                "group, and \\$ for a dollar sign"
            )
    return ""


def _unlike_java(pattern: str) -> str:
    """Why the pattern would match other names than in Kafka, or ""."""
    if not any(each["unlike"] for each in _UNLIKE_JAVA.finditer(pattern)):
        return ""
    forms = r"[ and && inside of [], (?U), \0, \10 and above, \v and \b{g}"
    return f"the pattern {pattern} is not supported: write it without {forms}"


_KERBEROS_RULE = re.compile(
    r"(DEFAULT)|RULE:\[(\d+):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?([LU])?", re.DOTALL
)
_PRINCIPAL = re.compile(r"([^/@\\]+)(?:/([^/@\\]*))?@([^/@\\]*)")
_PARAMETER = re.compile(r"\$(\d+)")


@dataclass(frozen=True, slots=True)
class _KerberosRule:
    """One rule of sasl.kerberos.principal.to.local.rules. `components` is 0 for DEFAULT."""

    components: int = 0
    format: str = ""
    match: Pattern[str] | None = None
    pattern: Pattern[str] | None = None
    replacement: str = ""
    replaces_all: bool = False
    case: str = ""
    problem: str = ""

    def apply(self, parts: Sequence[str], default_realm: str, matching: MatchingTime) -> str | None:
        """The user name, or None if the rule does not apply.

        `parts`: the realm, and then the components of the name."""
        if not self.components:
            return parts[1] if parts[0] == default_realm else None
        if self.components != len(parts) - 1:
            return None
        user = _PARAMETER.sub(lambda parameter: parts[int(parameter[1])], self.format)
        if self.match is not None and matching.run(self.match.fullmatch, user) is None:
            return None
        if self.pattern is not None:
            count = 0 if self.replaces_all else 1
            user = matching.run(self.pattern.sub, partial(expand, self.replacement), user, count)
        return {"L": user.lower(), "U": user.upper()}.get(self.case, user)


class KerberosRules:
    """sasl.kerberos.principal.to.local.rules.

        RULE:[1:$1@$0](.*@SALES\\.EXAMPLE)s/@.*//L, DEFAULT

    | part | meaning |
    |---|---|
    | `[1:$1@$0]` | for principals with one component; `$0` is the realm and `$1` the first component |
    | `(...)` | a pattern that must match the whole text from the brackets |
    | `s/pattern/replacement/` | replaces the first match in it, or with `g` at the end all of them |
    | `/L`, `/U` | makes it lower or upper case |

    The first rule that applies is used. DEFAULT is the first component, if the realm is that of this node. A principal
    to which no rule applies is refused.

    `problem` says why the rules must not be used for logins, or is empty. It is no exception, because the rules may be
    stored in the metadata, where they can only be corrected while the node runs.
    """

    def __init__(self, key: str, rules: Sequence[str]) -> None:
        """Parse the value of the setting `key`. Raises ConfigError."""
        self._key = key
        self._rules = [_parse_kerberos_rule(key, rule) for rule in rules or ("DEFAULT",)]
        self.problem = next((f"{key}: {rule.problem}" for rule in self._rules if rule.problem), "")

    def user_of(self, principal: str, default_realm: str) -> str | None:
        """The user with this principal. None if it is refused."""
        name = _PRINCIPAL.fullmatch(principal)
        if name is None:
            return None
        parts = [name[3], name[1]] if name[2] is None else [name[3], name[1], name[2]]
        matching = MatchingTime(EVENT_LOOP_S_MAX)
        for rule in self._rules:
            try:
                user = rule.apply(parts, default_realm, matching)
            except TimeoutError:
                logger.warning(_TOO_SLOW, self._key, principal)
                return None
            if user is not None:
                # As in Kafka, a user name with / or @ is refused, so that principals of two realms are not confused.
                return None if not user or "/" in user or "@" in user else user
        return None


def _parse_kerberos_rule(key: str, rule: str) -> _KerberosRule:
    found = _KERBEROS_RULE.fullmatch(rule)
    if found is None:
        raise ConfigError(f"{key}: {rule} is not valid: it must be DEFAULT or RULE:[1:$1](...)s/.../.../", key=key)
    default, components, text, match, pattern, replacement, repeated, case = found.groups()
    if default:
        return _KerberosRule()
    if int(components) not in (1, 2) or any(int(number) > int(components) for number in _PARAMETER.findall(text)):
        raise ConfigError(
            f"{key}: {rule} is not valid: a principal has one or two components, and $0 to $2 stand for its parts",
            key=key,
        )
    try:
        matched, replaced = (None if each is None else compile_pattern(each) for each in (match, pattern))
    except ValueError as error:
        return _KerberosRule(int(components), text, problem=f"{rule} has an invalid pattern: {error}")
    problem = _unlike_java(match or "") or _unlike_java(pattern or "")
    if "$" in _PARAMETER.sub("", text):
        problem = f"only $0 to $2 stand for the parts of a principal in [{components}:{text}]"
    elif replaced is not None and not problem:
        problem = _wrong_reference(replacement, replaced, keeps_numbers=False)
    return _KerberosRule(
        int(components), text, matched, replaced, replacement or "", repeated is not None, case or "", problem
    )
