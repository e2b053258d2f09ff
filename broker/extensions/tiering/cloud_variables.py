"""Finds the environment variables with which obstore would overrule a setting.

obstore lets an option replace the variable of the same name. But it has several options for the address, and several
kinds of credentials. Among those it has a fixed order, and does not ask which of them come from the environment.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import NamedTuple
from urllib.parse import urlsplit


class Conflict(NamedTuple):
    variable: str
    setting: str
    # Whether the variable leads to another server. Otherwise it has other credentials.
    is_address: bool


class _Rank(NamedTuple):
    """One way to choose the address or the credentials. Names are separated by spaces."""

    options: str
    variables: str


# Each list is in the order in which obstore prefers its entries.
_ADDRESSES = {
    "AWS_": [_Rank("endpoint_url_s3", "AWS_ENDPOINT_URL_S3"), _Rank("endpoint endpoint_url", "")],
    "AZURE_": [_Rank("use_emulator", "AZURE_STORAGE_USE_EMULATOR"), _Rank("endpoint", "")],
    "GOOGLE_": [],
}
_CREDENTIALS = {
    "AWS_": [
        _Rank("skip_signature", "AWS_SKIP_SIGNATURE"),
        _Rank("session_token token", "AWS_SESSION_TOKEN AWS_TOKEN"),
        _Rank("access_key_id", "AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY"),
        _Rank("web_identity_token_file", "AWS_WEB_IDENTITY_TOKEN_FILE"),
        _Rank("container_credentials_relative_uri", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"),
        _Rank("container_credentials_full_uri", ""),
    ],
    "AZURE_": [
        _Rank("skip_signature", "AZURE_SKIP_SIGNATURE"),
        _Rank("credential_type", "AZURE_CREDENTIAL_TYPE"),
        _Rank("fabric_session_token", "AZURE_FABRIC_SESSION_TOKEN"),
        _Rank("token bearer_token", "AZURE_STORAGE_TOKEN"),
        _Rank(
            "account_key access_key master_key",
            "AZURE_STORAGE_ACCOUNT_KEY AZURE_STORAGE_ACCESS_KEY AZURE_STORAGE_MASTER_KEY",
        ),
        _Rank("federated_token_file", "AZURE_FEDERATED_TOKEN_FILE"),
        _Rank("client_secret", "AZURE_CLIENT_SECRET AZURE_STORAGE_CLIENT_SECRET"),
        _Rank("sas_key sas_token", "AZURE_STORAGE_SAS_KEY AZURE_STORAGE_SAS_TOKEN"),
        _Rank("use_azure_cli", ""),
    ],
    "GOOGLE_": [
        _Rank("skip_signature", "GOOGLE_SKIP_SIGNATURE"),
        _Rank("bearer_token", "GOOGLE_BEARER_TOKEN"),
        # obstore refuses the path of a service account together with its key, so each of them overrules the other.
        _Rank("", "GOOGLE_SERVICE_ACCOUNT_KEY GOOGLE_SERVICE_ACCOUNT GOOGLE_SERVICE_ACCOUNT_PATH SERVICE_ACCOUNT"),
        _Rank("service_account service_account_path service_account_key application_credentials", ""),
    ],
}
_OFF = ("", "false", "0", "off", "no", "n")
# How the ids of Amazon's temporary access keys begin. They are valid only together with a session token.
_TEMPORARY_KEY = "ASIA"


def variable_prefix(url: str) -> str:
    """How the names of obstore's variables for the provider at `url` begin."""
    parts = urlsplit(url)
    if parts.scheme in ("s3", "s3a") or parts.netloc.endswith(("amazonaws.com", "r2.cloudflarestorage.com")):
        return "AWS_"
    return "GOOGLE_" if parts.scheme == "gs" else "AZURE_"


def find_conflicts(url: str, options: Mapping[str, str]) -> list[Conflict]:
    prefix = variable_prefix(url)
    # The name and the value of each setting, by the shortest name of its option.
    given = {_short(name): (name, text) for name, text in options.items()}
    if (host := urlsplit(url).netloc).endswith("r2.cloudflarestorage.com"):
        given.setdefault("endpoint", ("url", f"https://{host}"))
    return [
        Conflict(variable, f"rsm.config.{name}", is_address)
        for is_address, ranks in ((True, _ADDRESSES[prefix]), (False, _CREDENTIALS[prefix]))
        for variable, name, text in _preferred_variables(ranks, given)
        if _short(variable) not in given and not _agrees(variable, name, text)
    ]


def _short(name: str) -> str:
    return re.sub("^(aws_|google_|azure_storage_|azure_)", "", name.lower())


def _preferred_variables(ranks: list[_Rank], given: Mapping[str, tuple[str, str]]) -> list[tuple[str, str, str]]:
    """The variables that obstore prefers to the choice of the settings, with the name and value of that setting."""
    preferred: list[str] = []
    for rank in ranks:
        for option in rank.options.split():
            if option in given and given[option][1].lower() not in _OFF:
                return [(variable, *given[option]) for variable in preferred if variable in os.environ]
        preferred += rank.variables.split()
    return []


def _agrees(variable: str, name: str, text: str) -> bool:
    """Whether a variable is off, or repeats or completes the setting."""
    value = os.environ[variable]
    if _short(name) == "access_key_id" and variable.endswith("_TOKEN") and value:
        owner = os.environ.get("AWS_ACCESS_KEY_ID")
        return owner == text if owner else text.startswith(_TEMPORARY_KEY)
    return value.rstrip("/") == text.rstrip("/") or (bool(value) and value.lower() in _OFF)


@contextmanager
def hidden(variables: Iterable[str]) -> Iterator[None]:
    """Remove variables for a moment. obstore reads them when it opens a store, and has no option against that."""
    removed = {name: os.environ.pop(name) for name in variables}
    try:
        yield
    finally:
        os.environ.update(removed)
