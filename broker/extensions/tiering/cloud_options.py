"""Opens the stores of the library obstore with the options `rsm.config.*`.

Reads and uploads use separate stores for the same bucket, because they need different timeouts. A read fails when the
server sends nothing for a while. An upload cannot have that timeout: the server answers only at its end, which takes
long on a slow link.

A setting outranks an environment variable of obstore, and both outrank the defaults of this module.
`cloud_variables.py` handles the variables whose names differ from those of the settings.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Mapping
from datetime import timedelta
from typing import Any

from millstream.broker.config import ConfigError
from millstream.broker.extensions.tiering.cloud_variables import variable_prefix

logger = logging.getLogger(__name__)

# The options of obstore's HTTP client. All other options go to the storage provider. They must be kept apart, because
# obstore ends the process if it gets one of these as a provider option.
CLIENT_OPTIONS = frozenset(
    {
        "allow_http",
        "allow_invalid_certificates",
        "connect_timeout",
        "default_content_type",
        "http1_only",
        "http2_keep_alive_interval",
        "http2_keep_alive_timeout",
        "http2_keep_alive_while_idle",
        "http2_only",
        "pool_idle_timeout",
        "pool_max_idle_per_host",
        "proxy_ca_certificate",
        "proxy_excludes",
        "proxy_url",
        "randomize_addresses",
        "read_timeout",
        "root_certificate",
        "timeout",
        "user_agent",
    }
)
# A large object is uploaded in parts of this size, the smallest that S3 allows. At most `UPLOAD_PARTS_MAX` parts of an
# object are in flight at once.
UPLOAD_PART_BYTES = 5 * 1024 * 1024
UPLOAD_PARTS_MAX = 2
# A request fails if the server sends nothing for this long.
SILENCE_S = 30
# The slowest network that the request timeout allows for. Uploads on a slower one time out.
SLOWEST_LINK_BYTES_PER_S = 32 * 1024
REQUEST_S_MAX = SILENCE_S + UPLOAD_PARTS_MAX * UPLOAD_PART_BYTES // SLOWEST_LINK_BYTES_PER_S
# obstore retries a failed read with growing pauses, up to these limits. After that, the caller gets the error.
READ_RETRIES = {"max_retries": 5, "retry_timeout": timedelta(seconds=2 * SILENCE_S)}
# Uploads get more retries: if one fails, the whole segment is uploaded again. `retry_timeout` must stay below 15
# minutes, after which the signature of a request expires.
UPLOAD_RETRIES = {"max_retries": 10, "retry_timeout": timedelta(seconds=REQUEST_S_MAX + SILENCE_S)}


def open_stores(obstore: Any, url: str, options: Mapping[str, str]) -> tuple[Any, Any]:
    """Returns two stores for the same bucket: one for reads, and one for uploads. Raises ConfigError."""
    _check_addresses(obstore, url, options)
    try:
        plain = _open(obstore, url, options, READ_RETRIES)
        if url.startswith("memory:"):
            return plain, plain
        complete = _complete(obstore, url, options, variable_prefix(url))
        reads = _open(obstore, url, {"read_timeout": f"{SILENCE_S}s", **complete}, READ_RETRIES)
        return reads, _open(obstore, url, complete, UPLOAD_RETRIES)
    except _LibraryError as error:
        name = _wrong_option(obstore, url, options, str(error))
        if name is not None:
            key = f"rsm.config.{name}"
            raise ConfigError(f"the object store does not accept {key}: {error}", key=key) from None
        raise ConfigError(
            f"the object store cannot be used: {str(error).replace(url, '(hidden)')}. Check rsm.config.url and the "
            "other settings that begin with rsm.config.",
            key="rsm.config.url",
        ) from None


class _LibraryError(Exception):
    """obstore could not open a store. The message is the first line of obstore's error."""


def _complete(obstore: Any, url: str, options: Mapping[str, str], prefix: str) -> dict[str, str]:
    """Add the defaults of this module, and the environment's options of the HTTP client.

    obstore ignores all variables of its HTTP client as soon as it gets one such option."""
    variables = {
        name.removeprefix(prefix).lower(): text for name, text in os.environ.items() if name.startswith(prefix)
    }
    chosen = variables | {name.lower().removeprefix(prefix.lower()): text for name, text in options.items()}
    added = {"timeout": f"{REQUEST_S_MAX}s"}
    if any(_is_address(name) and text.startswith("http://") for name, text in chosen.items()):
        added["allow_http"] = "true"
    if prefix == "AWS_" and "disable_bulk_delete" not in chosen:
        added["disable_bulk_delete"] = "true"  # else even one key is a bulk request, which some servers lack
    for name in sorted(variables.keys() & CLIENT_OPTIONS - options.keys()):
        try:
            _open(obstore, url, {**options, name: variables[name]}, READ_RETRIES)
        except _LibraryError:  # it may be meant for another program
            logger.warning("the object store ignores the variable %s%s: its value is invalid", prefix, name.upper())
        else:
            added[name] = variables[name]
    return {**added, **options}


def _open(obstore: Any, url: str, options: Mapping[str, str], retries: Mapping[str, Any]) -> Any:
    client = {name: text for name, text in options.items() if name in CLIENT_OPTIONS}
    provider = {name: text for name, text in options.items() if name not in CLIENT_OPTIONS}
    try:
        if url.startswith("memory:"):
            return obstore.store.from_url(url, **provider)
        return obstore.store.from_url(url, config=provider, client_options=client, retry_config=retries)
    except (obstore.exceptions.BaseError, OSError, ValueError, TypeError) as error:
        raise _LibraryError(first_line(error)) from None
    except BaseException as error:
        if not is_panic(error):
            raise
        raise _LibraryError(first_line(error)) from None


def _check_addresses(obstore: Any, url: str, options: Mapping[str, str]) -> None:
    """Raise ConfigError for a URL without a bucket, or an endpoint without http:// or https://.

    obstore accepts both, and then fails at every request. No message shows an address, which may have a login."""
    if url.startswith(("http://", "https://")) and _is_plain_server(obstore, url):
        raise ConfigError(
            "rsm.config.url must name a bucket, such as s3://BUCKET/FOLDER. The address of its server belongs "
            "into rsm.config.endpoint",
            key="rsm.config.url",
        )
    for name, text in options.items():
        if _is_address(name) and not text.startswith(("http://", "https://")):
            key = f"rsm.config.{name}"
            raise ConfigError(f"{key} must begin with http:// or https://", key=key)


def _is_plain_server(obstore: Any, url: str) -> bool:
    """Whether the library takes `url` for a WebDAV server.

    It does so for all HTTP addresses that do not name a bucket of a known provider."""
    try:
        return isinstance(obstore.store.from_url(url), obstore.store.HTTPStore)
    except obstore.exceptions.BaseError:
        return False


def _is_address(option: str) -> bool:
    endings = ("endpoint", "endpoint_url", "endpoint_url_s3", "base_url")
    return option.endswith(endings) and not option.endswith("use_fabric_endpoint")


def _wrong_option(obstore: Any, url: str, options: Mapping[str, str], problem: str) -> str | None:
    """Find the option to blame for the error `problem`, by opening the store with each option alone."""
    for name, text in options.items():
        try:
            _open(obstore, url, {name: text}, READ_RETRIES)
        except _LibraryError as error:
            if str(error) == problem:
                return name
    return None


def unsendable_names(url: str, options: Mapping[str, str]) -> list[str]:
    """The settings and variables with a character that no HTTP header can contain, such as a line break."""
    texts = {f"rsm.config.{name}": text for name, text in options.items()}
    texts |= {name: text for name, text in os.environ.items() if name.startswith(variable_prefix(url))}
    documents = ("certificate", "service_account_key")
    return sorted(name for name, text in texts.items() if not (text.isprintable() or name.lower().endswith(documents)))


def is_panic(error: BaseException) -> bool:
    """Whether obstore's Rust code has failed. The library does not export these classes."""
    return type(error).__name__ in ("PanicException", "RustPanic")


def first_line(error: BaseException | str) -> str:
    return str(error).strip().partition("\n")[0].rstrip(".")
