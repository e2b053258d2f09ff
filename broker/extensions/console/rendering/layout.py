"""The frame of every page, and the parts that pages share."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from http import HTTPStatus

from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.topics.retention import UNLIMITED
from millstream.broker.text import duration_text, plain_text, size_text

NAVIGATION = (
    ("Overview", ""),
    ("Topics", "topics"),
    ("Groups", "groups"),
    ("Transactions", "transactions"),
    ("Schemas", "schemas"),
    ("Connect", "connect"),
    ("Mirrors", "mirrors"),
    ("Access", "access"),
)
UNKNOWN = "–"
# The hidden field by which the forms of pages differ from the requests of programs. See confirmation.py.
SHOWN = "shown"
# How often a page with changing numbers loads them again.
REFRESH_S = 5
# The most partitions in a drop-down list. If a topic has more, the user types the partition number instead.
PARTITIONS_LISTED = 100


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
_MAIN = '<main id="content">'


def with_warnings(whole: Html, warnings: Sequence[str]) -> Html:
    """A result of `page`, with these sentences above its content."""
    notices = join(*[element("p", each, class_="notice", role="status") for each in warnings])
    return Html(whole.replace(_MAIN, _MAIN + notices, 1)) if warnings else whole


ERROR_TITLES = {HTTPStatus.NOT_FOUND: "Not found", HTTPStatus.UNAUTHORIZED: "Log in"}


def error_page(reason: str, path: Sequence[str], status: HTTPStatus) -> Html:
    """The page for a failed request.

    `path` is that of the failed request. The link "Back" leads to its parent, such as the topic or the list of
    topics."""
    title = ERROR_TITLES.get(status, "Not possible")
    is_part_of_item = len(path) > 2 and path[0] not in ("access", "connect")
    if path[0] == "nodes" and not is_part_of_item:
        # Link to the overview, which has the list of nodes.
        path = ("",)
    return page(
        title,
        element("h1", title),
        element("p", as_sentence(reason), class_="problem"),
        element(
            "p",
            element(
                "a",
                "Try again" if status is HTTPStatus.UNAUTHORIZED else "Back",
                href=address(*path[: 2 if is_part_of_item else 1]),
            ),
        ),
        section=path[0],
    )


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


def table(columns: Sequence[str], rows: Iterable[Sequence[object]]) -> Html:
    """An HTML table.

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
    content = element("table", element("thead", element("tr", *head)), element("tbody", *body))
    return scrollable(content)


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


def filter_field(text: str, label: str) -> Html:
    return element(
        "input", type="search", name="filter", value=text, placeholder=label, aria_label=label, autocomplete="off"
    )


def found_line(shown: int, found: int, noun: str) -> Html:
    if shown < found:
        text = f"The first {shown:,} of {found:,} {noun}s. Filter to see others."
    else:
        text = f"{found:,} {noun}{'' if found == 1 else 's'}"
    return element("p", text, class_="quiet", role="status", id="found")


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


def topic_name_field(name: str) -> Html:
    """The input field for the name of a new topic."""
    rule = "Use the letters a to z and A to Z, digits, dots, hyphens and underscores: up to 249, without spaces."
    return text_field(name, required=True, pattern="[a-zA-Z0-9._\\-]{1,249}", title=rule)


def number_field(name: str, **attributes: object) -> Html:
    """An input field for an offset or a partition. A field of the type "number" would change with the mouse wheel."""
    return text_field(
        name, inputmode="numeric", pattern="[0-9]*", title="Type a whole number, such as 120.", **attributes
    )


def form(address: str, *fields: object, button: str, is_dangerous: bool = False) -> Html:
    """A form that changes something."""
    return element(
        "form",
        *fields,
        element("button", button, class_="dangerous" if is_dangerous else None),
        method="post",
        action=address,
        class_="fields",
    )


def action(title: str, address: str, *fields: object, button: str, is_dangerous: bool = False) -> Html:
    """A form that opens when one clicks its title."""
    content = form(address, *fields, button=button, is_dangerous=is_dangerous)
    return element("details", element("summary", title), content, class_="action")


def hidden_fields(fields: Mapping[str, object]) -> list[Html]:
    return [element("input", type="hidden", name=name, value=value) for name, value in fields.items()]


def button(text: str, address: str, **fields: object) -> Html:
    """A button that posts `fields` to `address` when it is clicked, without a confirmation."""
    return element(
        "form", *hidden_fields(fields), element("button", text, class_="small"), method="post", action=address
    )


def confirmation(name: str) -> Html:
    """The field in which the user types `name` to confirm a change that cannot be undone. See `require_name`."""
    return labelled("Type the name to confirm", text_field("confirm", required=True, placeholder=plain_text(name)))


def deletion(title: str, address: str, name: str, /, *explanation: object, **hidden: object) -> Html:
    """A form that deletes something after the user has typed its `name`. `hidden` are hidden fields of the form."""
    fields = (*explanation, *hidden_fields(hidden), confirmation(name))
    return action(title, address, *fields, button="Delete", is_dangerous=True)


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


def number(value: int | None) -> str:
    return UNKNOWN if value is None else f"{value:,}"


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
        text = UNKNOWN if value is None else value or "(empty)"
        texts.append(join(text, None if meaning is None else element("span", f" {meaning}", class_="meaning")))
    return texts
