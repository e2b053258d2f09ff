"""Kafka's wire protocol: conversion between bytes and typed messages. This package does no I/O.

messages           the message classes, which also define the schemas
decoding, encoding compile one function per message class and version
error_versions     the error codes that older versions of an API do not have
headers, framing   request and response headers, and the size in front of each message
records            record batches and the older message sets

Read `schema.py` first, with `messages/produce.py` as an example.
"""

from __future__ import annotations

from millstream.compiled import NO_EXTENSIONS, install_finder, is_compiled
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.decoding import Decoder, decode, decoder, sliced_decoder
from millstream.protocol.encoding import (
    Encoder,
    encode,
    encoder,
    response_encoder,
    sliced_encoder,
    sliced_response_encoder,
)
from millstream.protocol.errors import ErrorCode, KafkaError, ProtocolError
from millstream.protocol.primitives import ZERO_UUID, TopicIdPartition, TopicPartition
from millstream.protocol.schema import Message, Request, Response, Struct

# The finder must be installed before the first compiled parser is imported. The imports above load none.
install_finder()
IS_COMPILED = is_compiled()

__all__ = [
    "IS_COMPILED",
    "NO_EXTENSIONS",
    "ZERO_UUID",
    "ApiKey",
    "Decoder",
    "Encoder",
    "ErrorCode",
    "KafkaError",
    "Message",
    "ProtocolError",
    "Request",
    "Response",
    "Struct",
    "TopicIdPartition",
    "TopicPartition",
    "decode",
    "decoder",
    "encode",
    "encoder",
    "response_encoder",
    "sliced_decoder",
    "sliced_encoder",
    "sliced_response_encoder",
]
