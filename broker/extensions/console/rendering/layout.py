"""The frame of every page, and the parts that pages share."""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from http import HTTPStatus

from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.text.printing import count_text, duration_text, size_text

NAVIGATION = (
    ("Overview", ""),
    ("Topics", "topics"),
    ("Groups", "groups"),
    ("Transactions", "transactions"),
    ("Schemas", "schemas"),
    ("Connect", "connect"),
    ("Mirrors", "mirrors"),
    ("Clients", "clients"),
    ("Access", "access"),
)
UNKNOWN, NONE = "unknown", "–"
OFFSETS_MEANING = element(
    "small",
    "messages and gaps",
    title="Each message has an offset. So have transaction markers and compacted messages.",
)
# The hidden field by which the forms of pages differ from the requests of programs. See confirmation.py.
SHOWN = "shown"
# How often a page with changing numbers loads them again.
REFRESH_S = 5
# The most partitions in a drop-down list. If a topic has more, the user types the partition number instead.
PARTITIONS_LISTED = 100
# A retention time or size of at least this value counts as unlimited, like -1.
UNLIMITED = 2**62


def page(title: str, *content: object, section: str | None = None, searched: str = "") -> Html:
    """A complete HTML page.

    `section` is the path of the navigation link to mark as current. `searched` is the text in the global search
    field."""
    links = [
        element("a", name, href=f"/{path}", aria_current="page" if path == section else None)
        for name, path in NAVIGATION
    ]
    head = element(
        "head",
        element("meta", charset="utf-8"),
        element("title", f"{title} · Millstream"),
        element("meta", name="viewport", content="width=device-width, initial-scale=1"),
        element("meta", name="color-scheme", content="light dark"),
        element("link", rel="icon", href="/assets/icon.svg", type="image/svg+xml"),
        element("link", rel="stylesheet", href="/assets/console.css"),
        element("script", src="/assets/console.js", defer=True),
    )
    body = element(
        "body",
        element("a", "Skip to the content", class_="skip", href="#content"),
        element(
            "header",
            element("a", element("span", "", class_="mark"), "Millstream", class_="brand", href="/"),
            element("nav", *links, aria_label="Pages"),
            element(
                "form",
                element(
                    "input",
                    type="search",
                    name="q",
                    value=searched,
                    placeholder="Find anything (Ctrl K)",
                    aria_label="Find topics, groups, schemas, users and connectors",
                    autocomplete="off",
                ),
                action="/search",
                role="search",
                aria_label="Everything",
            ),
        ),
        element("main", *content, id="content"),
    )
    return join(_DOCTYPE, element("html", head, body, lang="en"))


_DOCTYPE = Html("<!doctype html>\n")
_HEADER_END, _MAIN = "</header>", '<main id="content">'
# An element that only serves changes. None contains its own tag, and users' text has no unescaped quotes.
_FOR_CHANGES = re.compile(r'(?s)<(\w+)\b[^>]* (?:method="post"|class="action"|data-for="changes").*?</\1>')


def completed(whole: Html, user: str | None, warnings: Sequence[str] = ()) -> Html:
    """A result of `page`, with the name of the signed-in user, and with these sentences above its content."""
    name = None if user is None else element("span", "Signed in as ", element("strong", spaced(user)), class_="user")
    notices = join(*[element("p", with_code(each), class_="notice", role="status") for each in warnings])
    return Html(whole.replace(_HEADER_END + _MAIN, join(name) + _HEADER_END + _MAIN + notices, 1))


def read_only(whole: Html) -> Html:
    """A result of `page` without the forms that change something, and without elements with `data_for="changes"`."""
    notice = element("p", "This console is read-only.", class_="quiet")
    return Html(_FOR_CHANGES.sub("", whole).replace(_MAIN, _MAIN + notice, 1))


ERROR_TITLES = {HTTPStatus.NOT_FOUND: "Not found", HTTPStatus.UNAUTHORIZED: "Log in", HTTPStatus.OK: "No change"}


def error_page(reason: str, path: Sequence[str], status: HTTPStatus) -> Html:
    """The page for a failed request to `path`."""
    title = ERROR_TITLES.get(status, "Not possible")
    link = element("a", "Try again" if status is HTTPStatus.UNAUTHORIZED else "Back", href=parent_of(path))
    return page(title, element("h1", title), problems([as_sentence(reason)]), element("p", link), section=path[0])


def parent_of(path: Sequence[str]) -> str:
    """The address of the item or list to which `path` belongs, such as the topic or the list of topics."""
    if len(path) > 2 and path[0] not in ("access", "connect"):
        return address(*path[:2])
    # The overview has the list of nodes.
    return "/" if path[0] == "nodes" else address(path[0])


def list_page(title: str, *content: object) -> Html:
    """The page that has this title in the navigation."""
    return page(title, element("h1", title), *content, section=dict(NAVIGATION)[title])


def item_page(name: str, parent: str, *content: object) -> Html:
    """The page of one item of the list that has the title `parent` in the navigation."""
    section = dict(NAVIGATION)[parent]
    return page(name, link_up(parent, f"/{section}"), element("h1", spaced(name)), *content, section=section)


def form_page(title: str, content: Html, back: str) -> Html:
    """A page that belongs to the one at the address `back`."""
    return page(title, link_up("Back", back), content, section=back.split("/")[1])


def refused_page(title: str, reason: str, typed_form: Html, back: str) -> Html:
    """The form of a refused preview again, so that the user can correct its values."""
    return form_page(title, element("section", element("h1", title), problems([as_sentence(reason)]), typed_form), back)


def link_up(text: str, target: str) -> Html:
    return element("p", element("a", text, href=target), class_="path")


def live(*content: object) -> Html:
    """The part of a page that console.js loads again."""
    return element("div", *content, id="live", data_refresh=REFRESH_S)


def titled(title: str, *content: object, **attributes: object) -> Html:
    return element("section", element("h2", title), *content, **attributes)


def folded(title: object, *content: object) -> Html:
    return element("details", element("summary", title), *content, class_="more")


def problems(notes: Iterable[str]) -> Html:
    return join(*[element("p", with_code(note), class_="problem") for note in notes])


def with_code(sentence: str) -> Html:
    """A sentence in which backticks enclose commands."""
    parts = re.split("`([^`]+)`", sentence)
    return join(*[element("code", part) if place % 2 else part for place, part in enumerate(parts)])


def as_sentence(reason: str) -> str:
    # Capitalize the first word only if it is a plain word, and not a name such as retention.ms.
    begins_with_word = reason.partition(" ")[0].isalpha()
    sentence = reason[:1].upper() + reason[1:] if begins_with_word else reason
    return sentence if sentence.endswith((".", "?", "!")) else f"{sentence}."


def fact_list(*pairs: tuple[str, object]) -> Html:
    return element(
        "dl",
        *[element("div", element("dt", name), element("dd", value)) for name, value in pairs],
        class_="facts",
    )


def table(columns: Sequence[str], rows: Iterable[Sequence[object]], empty: str = "") -> Html:
    """An HTML table, or the sentence `empty` if there is one and the table has no rows.

    A `#` before a name in `columns` marks a numeric column, and is not shown. On a phone, each row is shown as a block,
    with the column names as labels."""
    numeric = {place for place, name in enumerate(columns) if name.startswith("#")}
    # A column without a name, such as one of buttons, gets an empty cell instead of a header cell.
    head = [
        element("th", name.lstrip("#"), scope="col", class_="number" if place in numeric else None)
        if name
        else element("td")
        for place, name in enumerate(columns)
    ]
    names = [name.lstrip("#") for name in columns]
    body = [element("tr", *cells(row, numeric, names)) for row in rows]
    if empty and not body:
        return element("p", empty, class_="empty")
    return scrollable(element("table", element("thead", element("tr", *head)), element("tbody", *body)))


def scrollable(content: Html) -> Html:
    """Wrap wide content so that it scrolls. The wrapper can have the focus, which scrolling by keyboard needs."""
    return element("div", content, class_="scroll", tabindex="0")


def cells(row: Sequence[object], numbers: set[int], columns: Sequence[str]) -> Iterable[Html]:
    """The cells of a table row.

    On a phone, each cell is labelled with its column's name, from the attribute `data-name`. The first cell usually
    names the row, so it only gets a label if it is a bare number."""
    return [
        element(
            "td",
            cell,
            class_="number" if place in numbers else None,
            data_name=columns[place] if place or isinstance(cell, int) else None,
        )
        for place, cell in enumerate(row)
    ]


def filter_form(text: str, label: str, *others: Html) -> Html:
    """The form that filters the element with the id `results` as one types."""
    field = text_field("filter", type="search", value=text, placeholder=label, aria_label=label)
    return element("form", field, *others, class_="bar", role="search", data_live=True)


def found_line(shown: int, found: int, noun: str, notes: Sequence[str] = ()) -> Html:
    """How many items a list has. `notes` say which parts of the list could not be read."""
    if notes:
        text = f"At least {count_text(found, noun)}" if found else f"The number of {noun}s is unknown"
    elif shown < found:
        text = f"The first {shown:,} of {found:,} {noun}s. Filter to see others."
    else:
        text = count_text(found, noun)
    return element("p", text, class_="quiet", role="status", id="found")


def nothing(text: str, *, is_partial: bool) -> Html:
    """What stands in place of an empty list. With `is_partial`, some of it could not be read."""
    return element("p", "Nothing was found in the part that could be read." if is_partial else text, class_="empty")


def no_topics() -> Html:
    return element(
        "div",
        element("p", "There are no topics yet. This writes a record and creates its topic:"),
        element("pre", "echo hello | millstream produce greetings"),
        class_="empty",
    )


def labelled(label: str, field: Html) -> Html:
    return element("label", element("span", label), field)


def text_field(name: str, **attributes: object) -> Html:
    return element("input", name=name, autocomplete="off", **attributes)


def check_box(name: str, label: str, *, checked: bool = False) -> Html:
    box = element("input", type="checkbox", name=name, value="true", checked=checked)
    return element("label", box, label, class_="check")


def topic_name_field(name: str) -> Html:
    """The input field for the name of a new topic."""
    rule = "Use the letters a to z and A to Z, digits, dots, hyphens and underscores: up to 249, without spaces."
    return text_field(name, required=True, pattern="[a-zA-Z0-9._\\-]{1,249}", title=rule)


def number_field(name: str, **attributes: object) -> Html:
    """An input field for an offset or a partition. A field of the type "number" would change with the mouse wheel."""
    return text_field(
        name, inputmode="numeric", pattern="[0-9]*", title="Type a whole number, such as 120.", **attributes
    )


def form(address: str, *fields: object, button: str, present: Mapping[str, str] | None = None) -> Html:
    """A form that changes something. If it opens with `present` values, these must be those of all its fields."""
    return element(
        "form",
        *hidden_fields({SHOWN: "" if present is None else fingerprint(present)}),
        *fields,
        element("button", button),
        method="post",
        action=address,
        class_="fields",
    )


def action(title: str, address: str, *fields: object, button: str, present: Mapping[str, str] | None = None) -> Html:
    """A form that opens when one clicks its title."""
    return folded_change(title, form(address, *fields, button=button, present=present))


def folded_change(title: str, content: Html) -> Html:
    return element("details", element("summary", title), content, class_="action")


def preview_form(address: str, *fields: object) -> Html:
    """A form whose button only shows the effect of a change."""
    return element("form", *fields, element("button", "Preview"), action=address, class_="fields")


def hidden_fields(fields: Mapping[str, object]) -> list[Html]:
    return [element("input", type="hidden", name=name, value=value) for name, value in fields.items()]


def fingerprint(content: object) -> str:
    """A short text that is equal for equal JSON. Line breaks count as the same, because browsers convert them."""
    text = json.dumps(content, sort_keys=True).replace("\\r\\n", "\\n")
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def button(text: str, address: str, kind: str = "", /, **fields: object) -> Html:
    """A button that posts `fields` to `address`. If that loses something, the node answers with a confirmation."""
    sender = element("button", text, class_=f"small {kind}".strip())
    return element(
        "form", *hidden_fields({SHOWN: "", **fields}), sender, method="post", action=address, class_="single"
    )


def deletion(text: str, address: str, /, **fields: object) -> Html:
    return button(f"{text}…", address, "dangerous", **fields)


def partition_field(count: int, default: str, chosen: str = "") -> Html:
    """The field that chooses a partition. `default` says what happens without a choice."""
    if count > PARTITIONS_LISTED:
        return number_field("partition", value=chosen, placeholder=default)
    return select("partition", [("", default), *((str(number), str(number)) for number in range(count))], chosen)


def select(name: str, options: Iterable[tuple[str, str]], chosen: str, *, label: str | None = None) -> Html:
    return element(
        "select",
        *[element("option", text, value=value, selected=value == chosen) for value, text in options],
        name=name,
        aria_label=label,
    )


def spaced(name: str) -> str:
    """The name, quoted if it begins or ends with a space. Nobody would see that space otherwise."""
    return name if name == name.strip() else f'"{name}"'


def number(value: int | None) -> str:
    return UNKNOWN if value is None else f"{value:,}"


def at_least(known: int, *, is_complete: bool, text: Callable[[int], str] = number) -> str:
    """A sum of which only some parts may be known."""
    return text(known) if is_complete else f"at least {text(known)}" if known else UNKNOWN


def duration(seconds: float | None) -> str:
    return UNKNOWN if seconds is None else duration_text(seconds)


def size(size_bytes: int | None) -> str:
    return UNKNOWN if size_bytes is None else size_text(size_bytes)


def setting_texts(name: str, *values: str | None) -> list[Html]:
    """The values of the setting `name` as HTML. Milliseconds and bytes are also shown in readable units."""
    texts = []
    for value in values:
        meaning = None
        if value is not None and value.isdecimal() and 1000 <= int(value) < UNLIMITED:
            if name.endswith(".ms"):
                meaning = duration(int(value) / 1000)
            elif name.endswith(".bytes"):
                meaning = size(int(value))
        text = NONE if value is None else value or "(empty)"
        texts.append(join(text, None if meaning is None else element("span", f" {meaning}", class_="meaning")))
    return texts
