"""The messages of a topic as HTML: the search, the list and one message."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import replace

from millstream.broker.extensions.console.cluster.cluster_views import TopicDetails
from millstream.broker.extensions.console.messages.condition import Place
from millstream.broker.extensions.console.messages.contents import CHOICES, Content, Format
from millstream.broker.extensions.console.messages.found_records import Transaction
from millstream.broker.extensions.console.messages.messages import (
    COUNT_DEFAULT,
    Message,
    MessageQuery,
    Messages,
    ranges_of,
)
from millstream.broker.extensions.console.messages.positions import positions_text
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import (
    NONE,
    action,
    check_box,
    hidden_fields,
    labelled,
    number_field,
    partition_field,
    select,
    size,
    text_field,
)
from millstream.broker.extensions.console.rendering.times import time_element, time_field, time_text
from millstream.broker.operations.partitioners import Partitioner
from millstream.broker.text.number_types import NumberType
from millstream.broker.text.printing import count_text

COLUMNS = ("Time", "Partition:offset", "Key")
COUNTS = (10, 25, 50, 100, 200)
PREVIEW_CHARACTERS = 400
GAP_PARTITIONS_MAX = 10
FORMAT_NAMES = {
    Format.AUTO: "Automatic",
    Format.JSON: "JSON",
    Format.TEXT: "Text",
    Format.HEX: "Hexadecimal",
    Format.AVRO: "Avro",
    Format.PROTOBUF: "Protobuf",
    Format.NUMBER: "Number",
}
NUMBER_CHOICES = (("", "No"), *((each.value, each.value) for each in NumberType))
PLACE_NAMES = {
    Place.ANYWHERE: "Anywhere",
    Place.KEY: "In the key",
    Place.VALUE: "In the value",
    Place.HEADERS: "In headers",
    Place.FIELD: "JSON: customer.id=42 && total>50",
    Place.REGEX: "Regular expression: order-[0-9]+",
}
# The label and the explanation that a message gets if its transaction is open or aborted.
TRANSACTIONS = {
    Transaction.OPEN: (
        "not committed yet",
        "Its transaction, or an earlier one, is open. Consumers with read_committed wait for its end.",
    ),
    Transaction.ABORTED: ("aborted", "Its transaction was aborted. Consumers with read_committed do not get it."),
}
# Matches the prefixes that other Kafka consoles put before the path of a field, such as `value.`.
_OF_OTHER_CONSOLES = re.compile(r"(?:record\.|message\.)?value\.|payload\.")
_INSIDE_BRACKETS = re.compile(r"(?<=[{\[])\s+|\s+(?=[}\]])")


def messages_section(view: TopicDetails, messages: Messages, query: MessageQuery, time: str, until: str) -> Html:
    name = view.summary.name
    found = messages.messages
    rows = [message_row(name, message, query) for message in found]
    steps = list(_steps(name, messages, query, time))
    return element(
        "section",
        element(
            "div",
            element("h2", "Messages"),
            element("a", "Send a message", href=address("topics", name, "send"), class_="button", data_for="changes"),
            class_="heading",
        ),
        _form(view, query, time, until),
        *[element("p", note, class_="problem") for note in messages.notes],
        element(
            "div",
            element("p", _summary(messages, query), class_="quiet", role="status", id="summary"),
            _fixed_link(name, query) if query.time_ms is not None and time.strip().startswith("-") else None,
            _follow(name, query, messages.bookmark) if messages.end and query.is_newest and not query.before else None,
            element("nav", *steps, aria_label="More messages", class_="steps") if steps else None,
            class_="above",
        ),
        element(
            "div",
            _column_names(query),
            element("div", *rows or [element("p", _why_empty(view, messages, query), class_="empty")], id="list"),
            class_="messages",
        ),
        element("nav", *steps, aria_label="More messages, again", class_="steps below")
        if steps and len(found) > COUNTS[0]
        else None,
        _erasure_link(name, found[0]) if found and query.count == 1 and view.summary.may_be_compacted else None,
        _downloads(name, messages, query) if found or messages.is_partial else None,
        _copying(name, found[0]) if found and query.count == 1 else None,
        id="messages",
    )


def _column_names(query: MessageQuery) -> Html:
    names = [element("span", path, title=path) for path in query.fields]
    last = element("span", *names, class_="chosen") if names else element("span", "Value")
    return element("div", *[element("span", name) for name in COLUMNS], last, class_="columns")


def _fixed_link(topic: str, query: MessageQuery) -> Html:
    """The address of this page with the time that a relative one, such as -5m, means now."""
    assert query.time_ms is not None
    time = _fixed_time(query.time_ms)
    position = {"before": positions_text(query.before), "since": positions_text(query.since)}
    link = address("topics", topic, time=time, **position, **parameters(query))
    return element("a", "Link with a fixed time", href=f"{link}#messages")


def _fixed_time(time_ms: int) -> str:
    return f"{time_text(max(0, time_ms)).replace(' ', 'T')}Z"


def _follow(topic: str, query: MessageQuery, bookmark: str) -> Html:
    """The button "Follow new messages". The script shows it, and adds newly written messages to the list."""
    return element(
        "button",
        "Follow new messages",
        type="button",
        id="follow",
        data_events=address("topics", topic, "events", **parameters(query), bookmark=bookmark),
        data_page=address("topics", topic, **parameters(query)),
        hidden=True,
    )


def gap_mark(topic: str, reason: str, offsets: Mapping[int, range], query: MessageQuery | None) -> Html:
    """The row that stands for missing messages. With a `query`, it has links to them."""
    places: list[object] = []
    for partition, missing in sorted(offsets.items())[:GAP_PARTITIONS_MAX]:
        text = f"{partition}:{missing[0]}" + (f" to {partition}:{missing[-1]}" if len(missing) > 1 else "")
        wanted = {} if query is None else {**parameters(query), "partition": partition, "offset": missing.start}
        link = element("a", text, href=address("topics", topic, **wanted) + "#messages", target="_blank")
        places += [", " if places else ": ", link if wanted else text]
    if len(offsets) > GAP_PARTITIONS_MAX:
        places.append(f", and {count_text(len(offsets) - GAP_PARTITIONS_MAX, 'more partition')}")
    count = f" ({count_text(sum(map(len, offsets.values())), 'offset')})" if offsets else ""
    return element("p", reason, *places, f"{count}.", class_="gap")


def _downloads(topic: str, messages: Messages, query: MessageQuery) -> Html:
    """The download links. Those of the page contain offsets, so the file has its messages even if new ones arrive."""

    def links(what: str, **position: object) -> Html:
        given = {**parameters(query), "offset": query.offset, "time": query.time_ms, **position}
        json, csv = [
            element("a", text, href=address("topics", topic, "download", type=kind, **given), title=f"{text}: {what}")
            for kind, text in (("json", "JSON lines"), ("csv", "CSV"))
        ]
        return join(what, " as ", json, " or ", csv)

    everything = "all messages" if query.condition is None else "all results"
    if query.partition is not None:
        everything += f" of partition {query.partition}"
    if query.time_ms is not None or query.offset is not None:
        everything += f" from this {'offset' if query.time_ms is None else 'time'} on"
    ranges = ranges_of(messages.messages)
    page = links(
        "only this page",
        since=positions_text({partition: each.start for partition, each in ranges.items()}),
        before=positions_text({partition: each.stop for partition, each in ranges.items()}),
        committed=str(query.is_committed_only).lower(),
    )
    return element(
        "p",
        join("Download ", links(everything, count=None), ", without aborted and open transactions. "),
        # The script extends these links while it follows.
        element(
            "span", "Or download ", page, ", with every message that it shows.", id="page-files", hidden=not ranges
        ),
        class_="quiet",
    )


def _erasure_link(topic: str, message: Message) -> Html | None:
    """For a tombstone, which is also what the console shows after it has sent one."""
    if message.key.text is None or message.value.text is not None:
        return None
    target = address("topics", topic, "erasure", partition=message.partition, offset=message.offset)
    return element(
        "p",
        "Older values of this key stay until a compaction, and for ever if they are in another partition or have ",
        "another schema. ",
        element("a", "Erase this key", href=target),
        " removes them all now.",
        data_for="changes",
    )


def _copying(topic: str, message: Message) -> Html:
    source = address("topics", topic, "send", partition=message.partition, offset=message.offset)
    return action(
        "Send this message again",
        address("topics", topic, "copies"),
        element(
            "p",
            "The copy has the same key, value and headers, and the present time. You can also ",
            element("a", "change it first", href=source),
            ".",
            class_="quiet",
        ),
        *hidden_fields({"partition": message.partition, "offset": message.offset}),
        labelled("To topic", text_field("to", value=topic, required=True)),
        partitioner_field(),
        button="Send",
    )


def partitioner_field() -> Html:
    choices = [
        ("", "As the topic's keys show, or Java's"),
        (Partitioner.JAVA, "Java (murmur2)"),
        (Partitioner.LIBRDKAFKA, "librdkafka (CRC32)"),
    ]
    return labelled("Partitioner for keys", select("partitioner", choices, ""))


def _why_empty(view: TopicDetails, messages: Messages, query: MessageQuery) -> str:
    # The record count may come from a follower that lags a little. So also check that no message was read.
    if view.summary.records == 0 and not messages.examined and not messages.unread_partitions:
        return "This topic has no messages."
    if not messages.end:
        return "The messages were not read."
    if messages.unread_partitions:
        return "Nothing was found, but some messages could not be read."
    if messages.is_partial:
        return "Nothing was found so far. The search is not finished: continue it with the link above."
    if query.condition is None:
        return "There are no messages here."
    if query.exact_key is not None and query.key_type is None:
        return 'Nothing was found here. If the keys are binary numbers, choose their type under "Keys as numbers".'
    if query.condition.compares_fields and (prefix := _OF_OTHER_CONSOLES.match(query.condition.text)):
        return f"Nothing was found here. Fields of the value are named without {prefix[0]}"
    return "Nothing was found here."


def _summary(messages: Messages, query: MessageQuery) -> str | Html:
    if not messages.end:
        return ""  # nothing was read
    order = "Newest first" if query.is_newest else "Oldest first"
    if query.condition is None:
        return f"{order}." if messages.messages else ""
    summary = f"{order}. Searched {count_text(messages.examined, 'message')}"
    if messages.reached_ms is None:
        return f"{summary}."
    return join(f"{summary}, {'back' if query.is_newest else 'up'} to ", time_element(messages.reached_ms), ".")


def _form(view: TopicDetails, query: MessageQuery, time: str, until: str) -> Html:
    if query.count == 1 and query.offset is not None:  # one message is shown, and a search must find others, too
        query = replace(query, partition=None, offset=None, count=COUNT_DEFAULT)
    chosen = "" if query.partition is None else str(query.partition)
    offset = "" if query.offset is None else str(query.offset)
    counts = sorted({*COUNTS, query.count})
    condition = query.condition
    return element(
        "form",
        element(
            "div",
            element(
                "input",
                type="search",
                name="find",
                value="" if condition is None else condition.text,
                placeholder="Search messages",
                aria_label="Search messages",
                autocomplete="off",
            ),
            select(
                "find_in",
                [(place.value, name) for place, name in PLACE_NAMES.items()],
                (Place.ANYWHERE if condition is None else condition.place).value,
                label="Where to search",
            ),
            element("button", "Show"),
            element("a", "Newest", href=address("topics", view.summary.name, **parameters(query)), class_="button"),
            class_="bar search",
        ),
        # On a phone, opening this `details` element shows the `div` of options after it. The `div` is not its child,
        # because wider screens show the options even while it is closed.
        element("details", element("summary", _options_text(query, time)), class_="more options"),
        element(
            "div",
            labelled("Exact key", text_field("key", value="" if condition is None else condition.key_text)),
            labelled("Partition", partition_field(view.summary.partitions, "All", chosen)),
            labelled("From offset", number_field("offset", value=offset)),
            time_field("From time", time, query.time_ms),
            time_field("Until time", until, query.until_ms, name="until"),
            labelled(
                "Show as", select("as", [(each.value, FORMAT_NAMES[each]) for each in CHOICES], query.format.value)
            ),
            labelled("Keys as numbers", select("key_type", NUMBER_CHOICES, query.key_type or "")),
            labelled("Values as numbers", select("value_type", NUMBER_CHOICES, query.value_type or "")),
            labelled("Messages", select("count", [(str(each), str(each)) for each in counts], str(query.count))),
            labelled(
                "Fields in the list",
                text_field("fields", value=", ".join(query.fields), placeholder="customer.id, items[0].name"),
            ),
            check_box("committed", "Committed only", checked=query.is_committed_only),
            class_="bar",
        ),
    )


def _options_text(query: MessageQuery, time: str) -> str:
    """The title of the folded search options. It names those in effect, so that they are visible while folded."""
    chosen = {
        "one key": query.exact_key is not None,
        f"partition {query.partition}": query.partition is not None,
        f"from offset {query.offset}": query.offset is not None,
        f"from {time}": bool(time),
        "until a time": query.until_ms is not None,
        f"as {FORMAT_NAMES[query.format]}": query.format is not Format.AUTO,
        f"keys as {query.key_type}": query.key_type is not None,
        f"values as {query.value_type}": query.value_type is not None,
        "chosen fields": bool(query.fields),
        "committed only": query.is_committed_only,
    }
    names = ", ".join([name for name, is_chosen in chosen.items() if is_chosen])
    return f"Options: {names}" if names else "Options"


def _steps(topic: str, messages: Messages, query: MessageQuery, time: str) -> Iterable[Html]:
    """Links to the messages before and after those of this page. They keep where the form says to begin."""

    def link(text: str, **position: str) -> Html:
        target = address("topics", topic, **position, offset=query.offset, time=time, **parameters(query))
        return element("a", text, href=f"{target}#messages")

    is_search = query.condition is not None
    if messages.older:
        yield link("← Search older messages" if is_search else "← Older", before=messages.older)
    if messages.newer:
        yield link("Search newer messages →" if is_search else "Newer →", since=messages.newer)


def parameters(query: MessageQuery) -> dict[str, object]:
    """The URL parameters of `query` that links to other pages of messages keep, such as the search and the format."""
    condition = query.condition
    return {
        "partition": query.partition,
        **_appearance(query),
        "count": query.count,
        "find": None if condition is None else condition.text,
        "find_in": None if condition is None else condition.place.value,
        "key": None if condition is None else condition.key_text,
        "committed": "true" if query.is_committed_only else None,
        "until": None if query.until_ms is None else _fixed_time(query.until_ms),
    }


def _appearance(query: MessageQuery) -> dict[str, object]:
    """The URL parameters that say how a message is shown."""
    return {
        "as": query.format.value,
        "key_type": query.key_type,
        "value_type": query.value_type,
        "fields": ",".join(query.fields),
    }


def message_row(topic: str, message: Message, query: MessageQuery) -> Html:
    value = message.value
    state, meaning = (None, None) if message.transaction is None else TRANSACTIONS[message.transaction]
    single = address("topics", topic, partition=message.partition, offset=message.offset, count=1, **_appearance(query))
    headers = [
        element("div", element("dt", name), element("dd", content_text(content))) for name, content in message.headers
    ]
    return element(
        "details",
        element(
            "summary",
            element("span", time_element(message.timestamp_ms), class_="time"),
            element("span", f"{message.partition}:{message.offset}", class_="place", title="partition:offset"),
            element("span", short_text(message.key, NONE), class_="key", title="key"),
            _preview(message, None if state is None else element("span", state, class_="state", title=meaning)),
        ),
        element(
            "div",
            element(
                "dl",
                element("div", element("dt", "Partition"), element("dd", message.partition)),
                element("div", element("dt", "Offset"), element("dd", message.offset)),
                element("div", element("dt", "Key"), element("dd", content_text(message.key))),
            ),
            None if state is None else element("p", element("span", state, class_="state"), " ", meaning),
            element("h3", "Headers") if headers else None,
            element("dl", *headers) if headers else None,
            element("h3", "Value ", element("small", _about(value))),
            content_text(value),
            element("p", element("a", "Only this message, in full", href=single + "#messages"))
            if query.count != 1
            else None,
            class_="message",
        ),
        open=query.count == 1,
        # With these two, the script finds a row again when its transaction has ended.
        data_place=f"{message.partition}:{message.offset}:{message.timestamp_ms}",
        data_undecided=message.transaction is Transaction.OPEN,
    )


def _preview(message: Message, state: Html | None) -> Html:
    """The chosen fields of the value, or else its beginning. `state` is the label of its transaction."""
    if message.fields is None:
        kind = "null" if message.value.text is None else "value"
        return element("span", state, short_text(message.value, "null"), class_=kind)
    cells = [
        element("span", None if place else state, NONE if text is None else text or "(empty)", data_name=path)
        for place, (path, text) in enumerate(message.fields.items())
    ]
    return element("span", *cells, class_="value chosen")


def short_text(content: Content, null: str) -> str:
    """A one-line preview of a key or value. `null` is the text to show if the content is null."""
    if content.text is None:
        return null
    shown = " ".join(_INSIDE_BRACKETS.sub("", content.text[:PREVIEW_CHARACTERS]).split()) or "(empty)"
    return f"{shown} …" if len(content.text) > PREVIEW_CHARACTERS else shown


def _about(content: Content) -> str:
    if content.text is None:
        return ""
    beginning = ", only the beginning" if content.is_truncated else ""
    schema = "" if content.schema is None else f", schema {content.schema}"
    return f"{FORMAT_NAMES[content.format]}{schema}, {size(content.size)}{beginning}"


def content_text(content: Content) -> Html:
    if content.text is None:
        return element("span", "null", class_="null")
    return element("pre", content.text or "(empty)", tabindex="0", title=content.note)
