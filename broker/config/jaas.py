"""JAAS strings, in which Kafka's configuration names users and passwords.

    org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="x" user_alice="y";

`username` and `password` are those with which this node logs in elsewhere. Each `user_NAME` is a user that may log in
here. The class only selects the mechanism: nothing is loaded by its name.

Quoted values have Java's escapes, such as `\\"` and `\\t`. Comments are written as in Java.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from millstream.broker.text.config_errors import ConfigError

PLAIN, SCRAM, OAUTHBEARER, KERBEROS = "PLAIN", "SCRAM", "OAUTHBEARER", "GSSAPI"

_MODULES = {
    "org.apache.kafka.common.security.plain.PlainLoginModule": PLAIN,
    "org.apache.kafka.common.security.scram.ScramLoginModule": SCRAM,
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule": OAUTHBEARER,
    "com.sun.security.auth.module.Krb5LoginModule": KERBEROS,
}
_USER_PREFIX = "user_"
_OPTION = r"""\s+([^\s=;"']+)\s*=\s*("(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[^\s;"']+)"""
_COMMENT = re.compile(r"""("(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*')|(?<![^\s;"'])(?://[^\r\n]*|/\*.*?\*/)""", re.S)
_ESCAPE = re.compile(r"\\([0-3]?[0-7]{1,2}|.)", re.S)
# Word processors and web pages replace " with these. They would become a part of the password.
_TYPOGRAPHIC = "\u201c\u201d\u201e\u2018\u2019"
_ESCAPES = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
_MODULE = re.compile(rf"\s*([\w.$]+)\s+(?:required|requisite|sufficient|optional)((?:{_OPTION})*)\s*;\s*", re.I | re.S)


@dataclass(frozen=True, slots=True)
class LoginModule:
    """One login module. `kind` is PLAIN, SCRAM, OAUTHBEARER or KERBEROS.

    `repeated` names options with several values, of which the last one is used.
    """

    kind: str
    options: Mapping[str, str] = field(repr=False)
    repeated: Sequence[str] = ()

    @property
    def login(self) -> tuple[str, str] | None:
        """The user and password with which this node logs in to other nodes."""
        username, password = self.options.get("username"), self.options.get("password")
        return None if username is None or password is None else (username, password)

    @property
    def keytab(self) -> tuple[str, str] | None:
        """The Kerberos principal of this node, and the file with its key."""
        principal, path = self.options.get("principal"), self.options.get("keyTab")
        return None if not principal or not path else (principal, path.removeprefix("file://"))

    @property
    def users(self) -> dict[str, str]:
        """The passwords of the users that may log in to this node, by name."""
        return {
            name.removeprefix(_USER_PREFIX): password
            for name, password in self.options.items()
            if name.startswith(_USER_PREFIX)
        }


def parse_jaas(key: str, text: str) -> LoginModule:
    """Parse the value of the setting `key`. Raises ConfigError, which never contains the value."""
    match = _MODULE.fullmatch(_COMMENT.sub(lambda found: found[1] or " ", text))
    if match is None:
        raise ConfigError(
            f'{key} is not valid: it must be CLASS required name="value" ...; with one login module and a semicolon '
            "at the end",
            key=key,
        )
    kind = _MODULES.get(match[1])
    if kind is None:
        supported = ", ".join(_MODULES)
        raise ConfigError(f"{key}: the login module {match[1]} is not supported; there are {supported}", key=key)
    found = re.findall(_OPTION, match[2], re.S)
    if any(value[0] in _TYPOGRAPHIC for _, value in found):
        raise ConfigError(f'{key} has typographic quotation marks: replace them with "', key=key)
    given = [(name, _unquoted(value)) for name, value in found]
    options = dict(given)
    return LoginModule(kind, options, [name for name, value in given if options[name] != value])


def _unquoted(value: str) -> str:
    return _ESCAPE.sub(_unescaped, value[1:-1]) if value[0] in "\"'" else value


def _unescaped(escape: re.Match[str]) -> str:
    character = escape[1]
    return chr(int(character, 8)) if character.isdigit() and character < "8" else _ESCAPES.get(character, character)


_QUOTED = r'"(?:[^"\\]|\\.)*"' + r"|'(?:[^'\\]|\\.)*'"
_FILE_COMMENT = r"//[^\n]*|/\*.*?\*/"
_TOKEN = re.compile(rf"""{_QUOTED}|{_FILE_COMMENT}|[{{}};]|(?:(?!//|/\*)[^\s{{}};"'])+|\s+""", re.S)


def parse_jaas_file(text: str, *, origin: str) -> Mapping[str, Sequence[str]]:
    """Read a JAAS file, in which Kafka's images expect the users of SASL listeners.

        // KAFKA_OPTS=-Djava.security.auth.login.config=/etc/kafka/secrets/kafka_server_jaas.conf
        KafkaServer {
            org.apache.kafka.common.security.plain.PlainLoginModule required
                username="admin" password="x" user_alice="y";
            org.apache.kafka.common.security.scram.ScramLoginModule required;
        };

    A section `external.KafkaServer` replaces `KafkaServer` for the listener EXTERNAL. Returns the login modules of each
    section, in the form that `parse_jaas` reads. Raises ConfigError, which contains nothing of the file."""
    sections: dict[str, list[str]] = {}
    name, statement = "", ""
    in_section = False
    position = 0
    while position < len(text):
        match = _TOKEN.match(text, position)
        if match is None:
            raise _invalid_file(origin, text, position, "a quotation mark or comment does not end")
        token, position = match[0], match.end()
        if token.startswith(("//", "/*")) or token.isspace():
            statement += " "
        elif token == "{":
            name, statement, in_section = statement.strip().strip('"'), "", True
            if name.startswith("#"):
                raise _invalid_file(origin, text, position, "a comment before this line must begin with //, not #")
            if not name or " " in name or name in sections:
                raise _invalid_file(origin, text, position, "each section needs a name of its own")
            sections[name] = []
        elif token == "}":
            if not in_section or statement.strip():
                raise _invalid_file(origin, text, position, "a semicolon is missing before }")
            in_section = False
        elif token == ";" and in_section:
            sections[name].append(statement.strip() + ";")
            statement = ""
        elif token != ";":
            statement += token
    if in_section or statement.strip():
        raise _invalid_file(origin, text, len(text), "a section does not end with };")
    return sections


def _invalid_file(origin: str, text: str, position: int, reason: str) -> ConfigError:
    return ConfigError(f"{origin}, line {text.count(chr(10), 0, position) + 1}: {reason}", key=None)
