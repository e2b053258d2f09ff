// Everything works without this script, except following new messages and local times.
"use strict";

// A script may not send requests to an address with a login, which people put into the one that they open.
const plain = (address) => Object.assign(new URL(address, location), { username: "", password: "" });

// Pages have UTC. Each time gets the offset of its zone, such as GMT-5, so a copy of it means the same everywhere.
const zoneNames = new Intl.DateTimeFormat("en", { timeZoneName: "shortOffset" });
const zoneName = (date) =>
  date.getTimezoneOffset() ? zoneNames.formatToParts(date).find((part) => part.type === "timeZoneName").value : "UTC";
const localText = (date) =>
  new Date(date - date.getTimezoneOffset() * 60_000).toISOString().replace("T", " ").replace("Z", "");
const withLocalTimes = (root) => {
  for (const each of root.querySelectorAll("time:not([title])")) {
    const date = new Date(each.dateTime);
    each.title = each.textContent;
    each.textContent = `${localText(date)} ${zoneName(date)}`;
  }
  return root;
};
withLocalTimes(document);

// The node reads a time without a zone as UTC, so a typed time gets the local offset of its day.
const offsetText = (date) => {
  const minutes = date.getTimezoneOffset();
  return (minutes > 0 ? "-" : "+") + new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16);
};
const withZone = (text) => {
  const found = /^(\d{4})-?(\d\d)-?(\d\d)(?:[Tt_ ](\d\d)(?::?(\d\d)(?::?\d\d(?:[.,]\d+)?)?)?)?$/.exec(text);
  if (!found) return text;
  const [, year, month, day, hour, minute] = found;
  return `${text}${hour ? "" : " 00:00"}${offsetText(new Date(year, month - 1, day, hour ?? 0, minute ?? 0))}`;
};
for (const field of document.querySelectorAll(".time-field input")) {
  const label = field.previousElementSibling;
  label.textContent = label.textContent.replace("UTC", zoneNames.resolvedOptions().timeZone);
  if (field.dataset.ms) {
    const date = new Date(Number(field.dataset.ms));
    field.defaultValue = localText(date).replace(".000", "") + offsetText(date);
  }
  field.form.addEventListener("formdata", ({ formData }) => formData.set(field.name, withZone(field.value.trim())));
  const calendar = Object.assign(document.createElement("input"), { type: "datetime-local", title: "Calendar" });
  calendar.setAttribute("aria-label", calendar.title);
  // It belongs to no form, which a half-filled calendar would block.
  calendar.setAttribute("form", "");
  calendar.addEventListener("click", () => calendar.showPicker?.());
  calendar.addEventListener("input", () => (field.value = calendar.value.replace("T", " ")));
  field.closest(".time-field").append(calendar);
}

const load = async (address, signal) => {
  const response = await fetch(plain(address), { headers: { Accept: "text/html" }, signal });
  return withLocalTimes(new DOMParser().parseFromString(await response.text(), "text/html"));
};

// A screen reader announces this text, but only if it is another one.
const updateCount = (page) => {
  const [shown, found] = [document, page].map((each) => each.getElementById("found"));
  if (shown && found && shown.textContent !== found.textContent) shown.textContent = found.textContent;
};

// Browsers only say that a text does not match "the requested format". The title says which one that is.
for (const field of document.querySelectorAll("input[pattern][title]")) {
  field.addEventListener("input", () => field.setCustomValidity(""));
  field.addEventListener("invalid", () => field.validity.patternMismatch && field.setCustomValidity(field.title));
}

// PowerShell and Excel write UTF-16 with a byte order mark. The mark of UTF-32 begins with the same two bytes.
const encodingOf = ([first, second, third, fourth]) => {
  if (first === 0xfe && second === 0xff) return "utf-16be";
  return first === 0xff && second === 0xfe && (third !== 0 || fourth !== 0) ? "utf-16le" : "utf-8";
};

// Messages can come from a file.
for (const chooser of document.querySelectorAll("input[type=file]")) {
  chooser.closest("label").hidden = false;
  const field = chooser.form.elements[chooser.dataset.fills];
  let refusal;
  // While the file is refused, a browser must report that, and not the empty field before it.
  const refuse = (reason) => {
    chooser.setCustomValidity(reason);
    field.required = !reason;
    refusal?.remove();
    if (reason) chooser.closest("label").after((refusal = note("alert", "problem", reason)));
  };
  chooser.addEventListener("change", async () => {
    const [file] = chooser.files;
    refuse(file?.size > Number(chooser.dataset.max) ? chooser.title : "");
    if (!file || !chooser.validity.valid) return;
    try {
      const bytes = new Uint8Array(await file.arrayBuffer());
      field.value = new TextDecoder(encodingOf(bytes), { fatal: true }).decode(bytes);
      chooser.form.elements.file_name.value = file.name;
    } catch {
      refuse("This file is neither UTF-8 nor UTF-16 text. Save it as UTF-8.");
    }
  });
}

// Backticks enclose commands.
const note = (role, className, text) => {
  const made = (tag, properties) => Object.assign(document.createElement(tag), properties);
  const paragraph = made("p", { role, className });
  paragraph.append(...text.split(/`([^`]+)`/).map((part, place) => (place % 2 ? made("code", { textContent: part }) : part)));
  return paragraph;
};

// The form for settings shows the present value of the chosen one.
for (const list of document.querySelectorAll("select:has(> [data-shown])")) {
  list.addEventListener("change", () => {
    for (const [name, text] of Object.entries(list.selectedOptions[0].dataset)) list.form.elements[name].value = text;
  });
}

// The node answers a change that loses something with its effect, and with a form that confirms it.
const showConfirmation = (form, html) => {
  const former = form.closest(".confirmation");
  if (former) {
    const parent = former.parentElement;
    former.outerHTML = html;
    return parent.querySelector("[name=confirm], .cancel").focus();
  }
  const dialog = Object.assign(document.body.appendChild(document.createElement("dialog")), { innerHTML: html });
  dialog.setAttribute("aria-label", dialog.querySelector("h1").textContent);
  dialog.addEventListener("close", () => dialog.remove());
  dialog.addEventListener("click", (event) => event.target.matches(".cancel") && (event.preventDefault(), dialog.close()));
  dialog.showModal();
};

// Some changes, such as new offsets of a connector, cannot be seen on the page. Warnings belong to a change that
// succeeded, so they must not look like a refusal, which people would repeat.
const warnings = JSON.parse(sessionStorage.getItem("warnings") ?? "[]").map((each) => note("status", "notice", each));
const result = sessionStorage.getItem("result");
if (result || warnings.length || sessionStorage.getItem("changed")) {
  // The browser scrolls to the section that the address names.
  const shown = (result || warnings.length) && document.getElementById(location.hash.slice(1));
  const section = shown || document.querySelector("main");
  section.prepend(note("status", "fine", result ?? "The change was made."), ...warnings);
}
sessionStorage.removeItem("changed");
sessionStorage.removeItem("result");
sessionStorage.removeItem("warnings");

// A refused change is explained in its form, which keeps what one has typed.
document.addEventListener("submit", async (event) => {
  const form = event.target;
  if (form.getAttribute("method") !== "post") return;
  event.preventDefault();
  const button = event.submitter ?? form.querySelector("button");
  button.disabled = true;
  form.querySelector(":scope > .refusal")?.remove();
  let outcome = note("alert", "problem refusal", "The node did not answer. See whether the change was made before you repeat it.");
  try {
    const body = new URLSearchParams(new FormData(form));
    const headers = { Accept: "application/json" };
    const response = await fetch(plain(form.getAttribute("action")), { method: "POST", headers, body });
    const answer = await response.json();
    if (answer.location) {
      if (answer.result) sessionStorage.setItem("result", answer.result);
      if (answer.warnings) sessionStorage.setItem("warnings", JSON.stringify(answer.warnings));
      const target = plain(answer.location);
      if (target.pathname + target.search !== location.pathname + location.search) return location.assign(target);
      history.replaceState(null, "", target);
      sessionStorage.setItem("changed", "true");
      return location.reload();
    }
    button.disabled = false;
    if (answer.confirmation) return showConfirmation(form, answer.confirmation);
    const reason = `${answer.error}${/[.?!]$/.test(answer.error) ? "" : "."}`;
    outcome = response.ok
      ? note("status", "notice refusal", reason[0].toUpperCase() + reason.slice(1))
      : note("alert", "problem refusal", `Not possible: ${reason}`);
  } catch {
    // The node restarts, or is gone.
  }
  button.disabled = false;
  form.append(outcome);
  outcome.scrollIntoView({ block: "nearest" });
});

// Lists are filtered as one types.
for (const form of document.querySelectorAll("form[data-live]")) {
  let timer, running;
  const update = async () => {
    const parameters = new URLSearchParams(new FormData(form));
    const address = `${location.pathname}?${parameters}`;
    running?.abort();
    running = new AbortController();
    try {
      const page = await load(address, running.signal);
      const results = page.getElementById("results");
      if (results) {
        document.getElementById("results").replaceWith(results);
        updateCount(page);
        history.replaceState(null, "", address);
      }
    } catch (error) {
      if (error.name !== "AbortError") form.submit();
    }
  };
  form.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(update, 120);
  });
}

// Numbers and charts stay up to date while the page is visible.
const findLive = () => document.querySelector("[data-refresh]");
if (findLive()) {
  // A node that hangs refuses nothing. A slow answer is still shown when it arrives.
  const STALE_AFTER_MS = 15_000;
  const LOAD_MS_MAX = 60_000;
  // The focus and the scrolled tables stay where they are.
  const identity = (each) => each.form?.outerHTML ?? each.href;
  const replace = (live, found) => {
    const active = live.contains(document.activeElement) ? identity(document.activeElement) : undefined;
    const scrolled = [...live.querySelectorAll(".scroll")].map((table) => table.scrollLeft);
    live.replaceWith(found);
    found.querySelectorAll(".scroll").forEach((table, place) => (table.scrollLeft = scrolled[place] ?? 0));
    const same = active && [...found.querySelectorAll("a, button")].find((each) => identity(each) === active);
    if (same) same.focus({ preventScroll: true });
  };
  const mark = (className, text) => {
    const live = findLive();
    const shown = live?.querySelector(".stale");
    if (!live || shown?.dataset.text === text) return;
    shown?.remove();
    live.prepend(note("status", `${className} stale`, text));
    live.firstChild.dataset.text = text;
  };
  const markStale = (reason = "The node does not answer.") => {
    // Nobody knows whether everything is still fine.
    findLive()?.querySelectorAll(".fine").forEach((each) => each.remove());
    mark("problem", `${reason} These numbers are old.`);
  };
  const show = (page) => {
    const live = findLive();
    const found = page.getElementById(live.id);
    // An error page says why, for example that the user or the group was deleted.
    if (!found) return markStale(page.querySelector("main > .problem")?.textContent);
    // Selected text would be lost, and so would what one has opened or chosen.
    const isChosen = [...live.querySelectorAll("select")].some(
      (each) => each === document.activeElement || each.value !== (each.querySelector("[selected]") ?? each[0])?.value,
    );
    if (isChosen || getSelection().type === "Range" || live.querySelector("details[open], .refusal")) {
      if (!found.querySelector(".fine")) live.querySelector(".fine")?.remove();
      return mark("notice paused", "These numbers stand still while something is open or selected.");
    }
    if (live.id === "results") updateCount(page);
    replace(live, found);
  };
  let isLoading = false;
  const refresh = async () => {
    // A part that is complete does not change any more.
    if (!findLive() || document.hidden || isLoading) return;
    const address = location.href;
    const overdue = setTimeout(markStale, STALE_AFTER_MS);
    isLoading = true;
    try {
      const page = await load(address, AbortSignal.timeout(LOAD_MS_MAX));
      // A new filter has its own results.
      if (address === location.href) show(page);
    } catch {
      // The node restarts, or is gone.
      markStale();
    }
    clearTimeout(overdue);
    isLoading = false;
  };
  setInterval(refresh, findLive().dataset.refresh * 1000);
}

// New messages appear at the top of the list.
const follow = document.getElementById("follow");
if (follow) {
  const SHOWN_MAX = 500;
  const SETTLE_MS = 2000;
  // A browser has only six connections to a node, and one must stay free for pages.
  const WINDOWS_MAX = 5;
  const WAIT_MS = 3000;
  const windows = new BroadcastChannel("following");
  const windowId = Math.random();
  // The other windows that have connected after this one, and are still connected.
  const later = new Set();
  const list = document.getElementById("list");
  const summary = document.getElementById("summary");
  const text = follow.textContent;
  const cut = note("note", "gap", `Only the newest ${SHOWN_MAX} rows stay in this list.`);
  const address = plain(follow.dataset.events);
  let events;
  const disconnect = () => {
    events.close();
    windows.postMessage([windowId, false]);
  };
  const stop = (status) => {
    disconnect();
    events = undefined;
    follow.textContent = text;
    follow.removeAttribute("aria-pressed");
    summary.textContent = status;
  };
  // Rows of open transactions are loaded again, beginning with the oldest one of each partition.
  const settle = async (current) => {
    const undecided = new Map();
    for (const row of list.querySelectorAll("[data-undecided]")) {
      const [partition, offset] = row.dataset.place.split(":").map(Number);
      undecided.set(partition, [...(undecided.get(partition) ?? []), { row, offset }]);
    }
    for (const [partition, rows] of undecided) {
      rows.sort((one, other) => one.offset - other.offset);
      const { row: oldest, offset } = rows[0];
      const target = plain(follow.dataset.page);
      const wanted = { partition, offset, count: rows.at(-1).offset - offset + 2 };
      for (const [name, value] of Object.entries(wanted)) target.searchParams.set(name, value);
      const page = await load(target).catch(() => undefined);
      for (const { row } of rows) {
        const found = page?.querySelector(`[data-place="${row.dataset.place}"]`);
        if (found && !("undecided" in found.dataset)) row.replaceWith(Object.assign(found, { open: row.open }));
        else if (!found && row === oldest && page?.getElementById("list") && !page.querySelector("#messages .problem")) {
          delete row.dataset.undecided;
          for (const state of row.querySelectorAll(".state")) state.textContent = "deleted, outcome unknown";
        }
      }
    }
    if (events === current) setTimeout(settle, SETTLE_MS, current);
  };
  // The files of this page get the new rows, too.
  const extendFiles = () => {
    const files = document.getElementById("page-files");
    // For each partition, the offsets of its rows between two gaps. `gaps` counts the gaps above these rows.
    const runs = {};
    let gaps = 0;
    for (const row of list.children) {
      if (row.matches(".gap")) gaps += 1;
      if (!row.dataset.place) continue;
      const [partition, offset] = row.dataset.place.split(":").map(Number);
      runs[partition] ??= [];
      if (runs[partition].at(-1)?.gaps !== gaps) runs[partition].push({ gaps, first: offset, last: offset });
      const run = runs[partition].at(-1);
      [run.first, run.last] = [Math.min(run.first, offset), Math.max(run.last, offset)];
    }
    const [since, before, without] = [[], [], []];
    for (const [partition, own] of Object.entries(runs)) {
      own.sort((one, other) => one.first - other.first);
      let end = own[0].first;
      since.push(`${partition}:${end}`);
      for (const { first, last } of own) {
        if (first > end) without.push(`${partition}:${end}-${first - 1}`);
        end = Math.max(end, last + 1);
      }
      before.push(`${partition}:${end}`);
    }
    for (const link of files?.querySelectorAll("a") ?? []) {
      const target = new URL(link.href);
      for (const [name, offsets] of Object.entries({ since, before, without })) target.searchParams.set(name, offsets);
      link.href = target;
    }
  };
  // An event source does not tell why it was refused, so the same request is sent once more.
  const explainRefusal = async () => {
    stop("Not following.");
    const response = await fetch(address, { headers: { Accept: "application/json" } }).catch(() => undefined);
    const answer = response?.ok ? await response.body.cancel() : await response?.json().catch(() => undefined);
    if (!events) summary.textContent = `Not following: ${answer?.error ?? "the node has refused the connection"}.`;
  };
  const start = () => {
    events = new EventSource(address);
    later.clear();
    windows.postMessage([windowId, true]);
    follow.textContent = "Stop following";
    follow.setAttribute("aria-pressed", "true");
    events.onmessage = (event) => {
      const { html, status } = JSON.parse(event.data);
      address.searchParams.set("bookmark", event.lastEventId);
      if (html) list.querySelector(":scope > .empty")?.remove();
      list.insertAdjacentHTML("afterbegin", html);
      withLocalTimes(list);
      if (list.children.length > SHOWN_MAX) {
        while (list.children.length > SHOWN_MAX) list.lastElementChild.remove();
        list.append(cut);
      }
      if (html) extendFiles();
      if (summary.textContent !== status) summary.textContent = status;
    };
    events.addEventListener("refused", (event) => stop(JSON.parse(event.data)));
    events.onerror = () => {
      if (events.readyState === EventSource.CLOSED) explainRefusal();
      else summary.textContent = "The node does not answer. Trying again.";
    };
    events.onopen = () => (summary.textContent = "Waiting for new messages.");
    settle(events);
  };
  // A tab in the background gives its connection up. Visible windows take turns if they are too many.
  document.addEventListener("visibilitychange", () => events && (disconnect(), document.hidden || start()));
  windows.onmessage = ({ data: [id, isConnected] }) => {
    if (isConnected) later.add(id);
    else later.delete(id);
    const current = events;
    if (!current || current.readyState === EventSource.CLOSED || later.size < WINDOWS_MAX) return;
    disconnect();
    setTimeout(() => events === current && !document.hidden && start(), WAIT_MS);
  };
  follow.hidden = false;
  follow.addEventListener("click", () => (events ? stop("Paused. Following continues where it stopped.") : start()));
}

// The field in the header shows what it finds as one types. The arrow keys choose a result.
const finder = document.querySelector("header form");
const finderField = finder.elements.q;
const matches = finder.appendChild(document.createElement("div"));
matches.hidden = true;
let finding, typed;
finderField.addEventListener("input", () => {
  clearTimeout(typed);
  finding?.abort();
  typed = setTimeout(async () => {
    finding = new AbortController();
    const text = finderField.value;
    if (!text.trim()) return (matches.hidden = true);
    try {
      const page = await load(`/search?${new URLSearchParams({ q: text })}`, finding.signal);
      matches.replaceChildren(page.querySelector(".matches") ?? "");
      matches.dataset.text = text;
      matches.hidden = false;
    } catch {
      // One goes on typing, or the node does not answer. The Enter key then opens the page.
    }
  }, 120);
});
finder.addEventListener("keydown", (event) => {
  const links = matches.hidden ? [] : [...matches.querySelectorAll("a")];
  const place = links.indexOf(document.activeElement);
  if (event.key === "Escape") matches.hidden = true;
  else if (event.key === "ArrowDown") links[place + 1]?.focus();
  else if (event.key === "ArrowUp") (links[place - 1] ?? finderField).focus();
  // The matches of an earlier text may still be shown. The key then opens the page of all matches.
  else if (event.key === "Enter" && place < 0 && links.length && matches.dataset.text === finderField.value)
    links[0].click();
  else return;
  event.preventDefault();
});
finder.addEventListener("focusout", (event) => {
  if (!finder.contains(event.relatedTarget)) matches.hidden = true;
});

// "/" moves to the filter of the page, and Ctrl K to the field in the header.
document.addEventListener("keydown", (event) => {
  const isCommand = event.ctrlKey || event.metaKey;
  const isTyping = event.target.closest("input, select, textarea");
  let field;
  if (event.key === "k" && isCommand) field = finderField;
  else if (event.key === "/" && !isTyping && !isCommand && !event.altKey)
    field = document.querySelector("main input[type=search]") ?? finderField;
  if (!field) return;
  event.preventDefault();
  field.focus();
});
