"""Opens the stores of the library obstore with the options `rsm.config.*`.

There are two stores for the same bucket, because their requests have different limits of time. A response must go on
arriving, however large it is. An upload is only answered at its end, so it may take as long as its size needs on a slow
link.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import timedelta
from typing import Any

from millstream.broker.config import ConfigError

# Options of the HTTP client. All others belong to the provider. The library ends the process if it gets one of these as
# an option of a provider.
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
# Size and number of the parts of an object that are on their way at the same time. S3 has no smaller parts.
UPLOAD_PART_BYTES = 5 * 1024 * 1024
UPLOAD_PARTS_MAX = 2
# A server that sends nothing for so long does not respond.
SILENCE_S = 30
# Uploads succeed on links that are at least this fast.
SLOWEST_LINK_BYTES_PER_S = 32 * 1024
REQUEST_S_MAX = SILENCE_S + UPLOAD_PARTS_MAX * UPLOAD_PART_BYTES // SLOWEST_LINK_BYTES_PER_S
# The library repeats failed requests, in growing intervals, and begins no repetition after this time. Then the caller
# decides.
READ_RETRIES = {"max_retries": 5, "retry_timeout": timedelta(seconds=2 * SILENCE_S)}
# Uploads get more retries: if one fails, the whole segment is uploaded again. Signatures are valid for 15 minutes.
UPLOAD_RETRIES = {"max_retries": 10, "retry_timeout": timedelta(seconds=REQUEST_S_MAX + SILENCE_S)}


def open_stores(obstore: Any, url: str, options: Mapping[str, str]) -> tuple[Any, Any]:
    """Returns two stores for the same bucket: one for reads, and one for uploads. Raises ConfigError."""
    limits = {"timeout": f"{REQUEST_S_MAX}s"}
    _check_addresses(obstore, url, options)
    try:
        uploads = _open(obstore, url, {**limits, **options}, UPLOAD_RETRIES)
        if url.startswith("memory:"):
            return uploads, uploads
        return _open(obstore, url, {"read_timeout": f"{SILENCE_S}s", **limits, **options}, READ_RETRIES), uploads
    except _LibraryError as error:
        name = _wrong_option(obstore, url, options, str(error))
        if name is not None:
            key = f"rsm.config.{name}"
            raise ConfigError(f"the object store does not accept {key}: {error}", key=key) from None
        raise ConfigError(
            f"the object store cannot be used: {error}. Check rsm.config.url={url} and the other settings that begin "
            "with rsm.config.",
            key="rsm.config.url",
        ) from None


class _LibraryError(Exception):
    """The first line of an error of the library."""


def _open(obstore: Any, url: str, options: Mapping[str, str], retries: Mapping[str, Any]) -> Any:
    client = {name: text for name, text in options.items() if name in CLIENT_OPTIONS}
    provider = {name: text for name, text in options.items() if name not in CLIENT_OPTIONS}
    if any(_is_address(name) and text.startswith("http://") for name, text in provider.items()):
        client.setdefault("allow_http", "true")
    try:
        if url.startswith("memory:"):
            return obstore.store.from_url(url, **provider)
        return obstore.store.from_url(url, config=provider, client_options=client, retry_config=retries)
    except (obstore.exceptions.BaseError, OSError, ValueError, TypeError) as error:
        raise _LibraryError(first_line(error)) from None
    except BaseException as error:
        if type(error).__name__ != "PanicException":  # the library does not export its class
            raise
        raise _LibraryError(first_line(error)) from None


def _check_addresses(obstore: Any, url: str, options: Mapping[str, str]) -> None:
    """Refuse two mistakes that the library accepts. Each request would fail later."""
    if url.startswith(("http://", "https://")) and _is_plain_server(obstore, url):
        raise ConfigError(
            f"rsm.config.url={url} must name a bucket, such as s3://BUCKET/FOLDER. The address of its server belongs "
            "into rsm.config.endpoint",
            key="rsm.config.url",
        )
    for name, text in options.items():
        if _is_address(name) and not text.startswith(("http://", "https://")):
            key = f"rsm.config.{name}"
            raise ConfigError(f"{key}={text} must begin with http:// or https://", key=key)


def _is_plain_server(obstore: Any, url: str) -> bool:
    """Whether the library takes `url` for a WebDAV server.

    It does so for all HTTP addresses that do not name a bucket of a known provider."""
    try:
        return isinstance(obstore.store.from_url(url), obstore.store.HTTPStore)
    except obstore.exceptions.BaseError:
        return False


def _is_address(option: str) -> bool:
    return option.endswith(("endpoint", "endpoint_url")) and option != "use_fabric_endpoint"


def _wrong_option(obstore: Any, url: str, options: Mapping[str, str], problem: str) -> str | None:
    """Returns the option that causes this problem also without the others."""
    for name, text in options.items():
        try:
            _open(obstore, url, {name: text}, READ_RETRIES)
        except _LibraryError as error:
            if str(error) == problem:
                return name
    return None


def first_line(error: BaseException) -> str:
    return str(error).strip().partition("\n")[0].rstrip(".")
