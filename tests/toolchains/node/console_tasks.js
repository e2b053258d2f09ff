// What people do every day with a console for Kafka, done in Chromium with its forms and links alone.
//
// node console_tasks.js '{"browser": …, "url": …}' TASK... or all tasks if none is named. More fields:
//   login: [user, password]   pictures: a directory for a picture of each result   connect: whether there is a Kafka Connect
//   width, height: those of the window   touch: whether it is used with a finger   dark: whether it is dark
// The cluster has the topics orders (JSON, written all the time), payments (binary values) and customers (compacted,
// with tombstones), the group billing, which reads orders, and the group report without members.
import assert from "node:assert/strict";
import { chromium } from "playwright-core";
import { findProblems } from "./page_problems.js";

const [settings, ...named] = process.argv.slice(2);
const screen = { width: 1280, height: 900, touch: false, dark: false };
const { browser: executablePath, url, login, pictures, connect, width, height, touch, dark } = { ...screen, ...JSON.parse(settings) };
const disabled = ["gpu", "quic", "background-networking", "component-update", "sync"];
const args = ["--no-first-run", ...disabled.map((each) => `--disable-${each}`)];
const browser = await chromium.launch({ executablePath, args });
const context = await browser.newContext({
  viewport: { width, height },
  colorScheme: dark ? "dark" : "light",
  timezoneId: "America/New_York",
  hasTouch: touch,
  isMobile: touch,
  httpCredentials: login && { username: login[0], password: login[1] },
});
const page = await context.newPage();
page.setDefaultTimeout(Number(process.env.TIMEOUT_MS ?? 60_000));
page.on("pageerror", (error) => assert.fail(error));
// The names of everything that is created.
const suffix = `by-${process.pid}`;

const use = (found) => (touch ? found.tap() : found.click());
const menu = (name) => use(page.locator("header nav a", { hasText: name }));
const link = (name) => use(page.getByRole("link", { name, exact: true }).first());
const see = (text) => page.getByText(text).first().waitFor();
// A form that opens with a click on its title.
const form = async (title) => {
  const found = page.locator("details.action", { has: page.locator("summary", { hasText: title }) }).last();
  if ((await found.getAttribute("open")) === null) await use(found.locator("summary"));
  return found;
};
const fill = async (where, fields) => {
  for (const [label, value] of Object.entries(fields)) {
    // The text of a label with a list also has those of its choices.
    const labelled = where.locator(`label:has(> span:text-is("${label}"))`).locator("input, select, textarea");
    const field = value === true ? where.getByLabel(label) : labelled.first();
    const kind = await field.evaluate((each) => each.type);
    if (kind === "checkbox") await field.setChecked(value);
    else if (kind === "select-one") await field.selectOption(value);
    else await field.fill(value);
  }
};
const press = (where, name) => use(where.getByRole("button", { name, exact: true }));
const send = async (title, fields, button) => {
  const found = await form(title);
  await fill(found, fields);
  await press(found, button);
};
// A refusal says what to type, and the form keeps what was typed.
const refused = async (reason) => {
  await page.getByRole("alert").getByText(reason).first().waitFor();
};
const open = async (topic, query = "") => page.goto(`${url}/topics/${topic}${query}`);
const write = async (topic, fields) => {
  await open(topic);
  await link("Send a message");
  await fill(page.locator("main"), fields);
  await press(page, "Send");
  await page.waitForURL("**count=1*");
};
// A phone has folded them.
const chooseOptions = async (fields) => {
  const title = page.locator(".options summary");
  if (await title.isVisible()) await use(title);
  await fill(page.locator("#messages"), fields);
};
// A change that loses something shows its effect first.
const confirm = async (effect, name) => {
  const shown = page.locator(".confirmation");
  await shown.getByText(effect).first().waitFor();
  assert.deepEqual(await findProblems(page), []);
  if (name) await fill(shown, { "Type the name to confirm": name });
  await use(shown.getByRole("button"));
};

const topic = `made.${suffix}`;
const tasks = {
  async "see the state of the cluster"() {
    await menu("Overview");
    await see("All nodes are active");
    await link("Node 2");
    await see("Largest partitions");
  },
  async "change a setting of a node"() {
    await page.goto(`${url}/nodes/2`);
    await send("Change a setting", { Setting: "log.retention.ms", Value: "x", For: "node" }, "Change");
    await refused("log.retention.ms");
    const value = String(86_400_000 + process.pid);
    await send("Change a setting", { Value: value }, "Change");
    await confirm("Messages that are older than 24 h are deleted");
    await press(page.locator("#settings tr", { hasText: value }).first(), "Use the default");
    await page.locator("#settings td", { hasText: value }).first().waitFor({ state: "detached" });
  },
  async "create a topic with settings"() {
    await menu("Topics");
    await send("Create a topic", { Name: topic, Partitions: "2", "Settings, one in each line": "retention=1" }, "Create");
    await refused("retention");
    await send("Create a topic", { "Settings, one in each line": "retention.ms=3600000" }, "Create");
    await page.waitForURL(`**/topics/${topic}`);
    await see("1 changed");
  },
  async "change a setting, and set the default again"() {
    await open(topic);
    await send("Change a setting", { Setting: "cleanup.policy", Value: "compact" }, "Change");
    await confirm("Only the newest message of each key stays");
    await see("2 changed");
    await press(page.locator("#settings tr", { hasText: "cleanup.policy" }).first(), "Use the default");
    await confirm("Messages that are older than");
    await see("1 changed");
  },
  async "add partitions"() {
    await open(topic);
    await send("Add partitions", { "Number of partitions": "3" }, "Add");
    await confirm("Most keys get another partition");
    await page.locator("#partitions tbody tr").nth(2).waitFor();
  },
  async "change the number of replicas"() {
    await open(topic);
    await send("Move partitions", { "Replicas of each partition": "9" }, "Preview");
    await see("needs 9 nodes");
    await page.goBack();
    await send("Move partitions", { "Replicas of each partition": "2" }, "Preview");
    await press(page, "Change 3 partitions");
    await see("No partition is moving");
  },
  async "move partitions with a limited speed"() {
    await open(topic);
    await send("Move partitions", { "Replicas of each partition": "3" }, "Preview");
    await fill(page.locator("main"), { "Speed of each node": "50000000" });
    await press(page, "Change 3 partitions");
    await see("No partition is moving");
  },
  async "spread all partitions"() {
    await menu("Overview");
    await link("Move partitions between nodes");
    await press(page, "Spread all partitions evenly");
    await see("New moves");
  },
  async "find a topic, and sort the list"() {
    await menu("Topics");
    await page.getByPlaceholder("Filter topics").fill("order");
    await page.waitForURL("**filter=order*");
    await link("Offsets");
    await page.locator("th[aria-sort=descending]").waitFor();
    assert.match(page.url(), /filter=order/);
  },
  async "see the first message without scrolling"() {
    await open("orders");
    const { y, height: rowHeight } = await page.locator("#list > details").first().boundingBox();
    assert.ok(y + rowHeight <= height, `the first message is ${y} pixels down`);
  },
  async "read the newest messages, older ones, and go back"() {
    await open("orders");
    const newest = await page.locator(".messages .place").first().textContent();
    await use(page.getByRole("link", { name: "← Older" }).first());
    await page.waitForURL("**before=*");
    assert.notEqual(await page.locator(".messages .place").first().textContent(), newest);
    await page.goBack();
    await page.reload();
    await see("Newest first");
  },
  async "read one partition from an offset"() {
    await open("orders");
    await chooseOptions({ Partition: "1", "From offset": "3", Messages: "10" });
    await press(page, "Show");
    await page.getByText("1:3", { exact: true }).waitFor();
    assert.equal(await page.locator("#list > details").count(), 10);
  },
  async "read from a time"() {
    const label = "From time (America/New_York)";
    const times = { "2026-01-01T00:00:01": "2026-01-01 00:00:01-05:00", "2025-07-01": "2025-07-01 00:00:00-04:00", "-5m": "-5m" };
    // Times that are copied from the list. This hour occurred twice.
    times["2025-11-02 01:30:00.250 GMT-4"] = "2025-11-02 01:30:00.250-04:00";
    times["2025-11-02 01:30:00.250 GMT-5"] = "2025-11-02 01:30:00.250-05:00";
    times["2025-11-02 11:00:00.250 GMT+5:30"] = "2025-11-02 01:30:00.250-04:00";
    for (const [typed, shown] of Object.entries(times)) {
      await open("orders");
      await chooseOptions({ [label]: typed });
      await press(page, "Show");
      await see("Oldest first");
      await page.waitForLoadState();
      assert.equal(await page.getByLabel(label).inputValue(), shown);
    }
    // An address without a zone is in UTC.
    await open("orders", "?time=2026-01-01T12:00");
    assert.equal(await page.getByLabel(label).inputValue(), "2026-01-01 07:00:00-05:00");
    const time = page.locator("#list time").first();
    assert.match(await time.textContent(), / GMT-[45]$/);
    assert.equal(Date.parse(await time.textContent()), Date.parse(await time.getAttribute("datetime")));
  },
  async "find one key, and see chosen fields"() {
    await open("orders");
    await chooseOptions({ "Exact key": "7", "Fields in the list": "customer.id, total" });
    await press(page, "Show");
    await page.waitForURL("**fields=customer.id*");
    assert.deepEqual([...new Set(await page.locator("[data-name='customer.id']").allTextContents())], ["7"]);
  },
  async "find messages by key, header, JSON fields and regular expressions"() {
    const searches = [["key", "7"], ["headers", "shop"], ["field", "id>3 && customer.id=5"], ["regex", '"id": [0-9]*7,']];
    for (const [place, text] of searches) {
      await open("orders");
      await page.getByPlaceholder("Search messages").fill(text);
      await page.getByLabel("Where to search").selectOption(place);
      await press(page, "Show");
      await page.waitForURL(`**find_in=${place}*`);
      await page.locator("#list > details").first().waitFor();
    }
  },
  async "correct a wrong regular expression"() {
    await open("orders");
    await page.getByPlaceholder("Search messages").fill("(");
    await page.getByLabel("Where to search").selectOption("regex");
    await press(page, "Show");
    await see("Invalid regular expression");
    assert.equal(await page.getByPlaceholder("Search messages").inputValue(), "(");
  },
  async "look into a message"() {
    await open("orders");
    const first = page.locator("#list > details").first();
    await use(first.locator("summary"));
    await first.getByText("Headers").waitFor();
    await first.getByRole("link", { name: "Only this message, in full" }).click();
    await page.waitForURL("**count=1*");
  },
  async "follow new messages"() {
    await open("orders");
    await press(page, "Follow new messages");
    await see("Following.");
    await press(page, "Stop following");
  },
  async "read binary values and tombstones"() {
    await open("payments");
    assert.match(await page.locator("#list .value").first().textContent(), /^([0-9a-f]{2} ?)+$/);
    await open("customers");
    await page.locator("#list .null").first().waitFor();
  },
  async "send a message with headers"() {
    await write(topic, { Key: "a", Value: '{"total": 5}', "Headers, one in each line": "source: shop" });
    await see("shop");
  },
  async "send many messages at once"() {
    await open(topic, "/send");
    await send("Send many messages at once", { Lines: "a\t1\nb", "Text between key and value": "\\t" }, "Send all");
    await refused("Line 2: it has no key separator");
    const marked = (text) => Buffer.from(`\ufeff${text}`, "utf16le");
    for (const [text, encode] of Object.entries({ "größe": Buffer.from, "茶": (each) => marked(each).swap16() })) {
      await page.getByLabel("From a file").setInputFiles({ name: "a.txt", mimeType: "text/plain", buffer: encode(text) });
      await page.waitForFunction((wanted) => document.querySelector("[name=lines]").value === wanted, text);
    }
    const file = { name: "more.csv", mimeType: "text/csv", buffer: marked('a\tfrom a file\n\nb\t2,"x\ny"\n') };
    await page.getByLabel("From a file").setInputFiles(file);
    await press(page, "Send all");
    await page.waitForURL(`**/${topic}#messages`);
    await see("from a file");
    await page.locator("#messages > .fine", { hasText: "Sent 2 messages" }).waitFor();
  },
  async "send binary data"() {
    await open(topic, "/send");
    await fill(page.locator("main"), { Value: "0", "Value written as": "hex" });
    await press(page, "Send");
    await refused("Type two digits for each byte");
    assert.equal(await page.getByLabel("Value", { exact: true }).inputValue(), "0");
    await fill(page.locator("main"), { Value: "00 ff" });
    await press(page, "Send");
    await see("00 ff");
  },
  async "delete a key with a tombstone"() {
    await write(topic, { Key: "a", "No value (null), which deletes the key in a compacted topic": true });
    await see("null");
  },
  async "send a message again"() {
    await open("orders", "?partition=0&offset=0&count=1");
    await send("Send this message again", { "To topic": "missing" }, "Send");
    await refused("there is no topic missing");
    await send("Send this message again", { "To topic": topic }, "Send");
    await page.waitForURL(`**/${topic}?*`);
  },
  async "download messages"() {
    await open("orders");
    for (const name of ["JSON lines", "CSV"]) {
      const [download] = await Promise.all([page.waitForEvent("download"), link(name)]);
      assert.match(download.suggestedFilename(), /^orders\.(jsonl?|csv)/);
    }
  },
  async "copy a topic with its messages"() {
    await open(topic);
    const fields = { "Name of the new topic": "wrong name" };
    await send("Copy this topic", fields, "Copy");
    assert.match(page.url(), new RegExp(`${topic}$`));
    await send("Copy this topic", { "Name of the new topic": `copy.${suffix}` }, "Copy");
    await page.waitForURL(`**/copy.${suffix}`);
    await see("1 changed");
    await open(topic);
    const copying = await form("Copy this topic");
    await fill(copying, { "Name of the new topic": `full.${suffix}` });
    await copying.getByRole("checkbox").check();
    await press(copying, "Copy");
    await see(/All \d+ messages of/);
  },
  async "delete messages before an offset, then all"() {
    await open(topic);
    const deletion = await form("Delete messages");
    await fill(deletion, { Messages: "offset" });
    await press(deletion, "Preview");
    await see("type the offset before which messages are deleted");
    await page.goBack();
    await send("Delete messages", { Messages: "end" }, "Preview");
    await confirm("will lose all of its messages", topic);
    await page.waitForURL(`**/topics/${topic}`);
    await see("This topic has no messages");
  },
  async "see who reads a topic"() {
    await open("orders");
    await link("show");
    await link("billing");
    await see("Lag by partition");
  },
  async "delete a topic"() {
    await open(topic);
    await press(page, `Delete ${topic}…`);
    await confirm("All messages and settings", "another");
    await refused("type its name");
    await confirm("All messages and settings", topic);
    await page.waitForURL("**/topics");
  },
  async "see the lag and members of a group"() {
    await menu("Groups");
    await page.getByPlaceholder("Filter groups").fill("BILL");
    await link("billing");
    await see("Members");
    await page.locator("#live tbody tr").nth(1).waitFor();
  },
  async "reset offsets to the beginning, a time, an offset and the end"() {
    const choices = [["earliest", {}], ["offset", { Offset: "5" }], ["time", { "Time (America/New_York)": "2026-01-01T00:00:00" }], ["latest", {}]];
    for (const [to, fields] of choices) {
      await page.goto(`${url}/groups/report`);
      await send("Change the offsets", { Continue: to, ...fields }, "Preview");
      await press(page, "Change the offsets");
      await page.waitForURL("**/groups/report");
    }
  },
  async "learn why the offsets of a busy group cannot change"() {
    await page.goto(`${url}/groups/billing`);
    await send("Change the offsets", { Continue: "earliest" }, "Preview");
    await see("stop them before you reset the offsets");
  },
  async "register schemas, and compare versions"() {
    const schema = (...names) =>
      JSON.stringify({ type: "record", name: "Pay", fields: names.map((name) => ({ name, type: "long", default: 0 })) });
    const subject = `pay.${suffix}-value`;
    await menu("Schemas");
    await send("Register a schema", { Subject: subject, Schema: "{" }, "Check and register");
    await refused("the schema was not registered");
    await send("Register a schema", { Schema: schema("id") }, "Check and register");
    await page.waitForURL("**/schemas/pay*");
    await send("Register a new version", { Schema: schema("id", "sum") }, "Check and register");
    await see("Compare version");
    await send("Compatibility: ", { Level: "NONE" }, "Change");
    await see("Compatibility: none");
  },
  async "send and read Avro"() {
    await menu("Topics");
    await send("Create a topic", { Name: `pay.${suffix}` }, "Create");
    await page.waitForURL("**/topics/pay*");
    await link("Send a message");
    await fill(page.locator("main"), { Value: '{"id": "x"}' });
    await press(page, "Send");
    await refused("the value was not sent");
    await fill(page.locator("main"), { Value: '{"id": 7}' });
    await press(page, "Send");
    await see(/Avro, schema \d+/);
  },
  async "delete a subject"() {
    await page.goto(`${url}/schemas/pay.${suffix}-value`);
    await press(page, `Delete pay.${suffix}-value…`);
    await confirm("It loses 2 versions", `pay.${suffix}-value`);
    await page.waitForURL("**/schemas");
  },
  async "add a user, permissions and a quota, and remove them"() {
    const user = `ann-${suffix}`;
    await menu("Access");
    await send("Add a user", { Name: user, Password: "secret" }, "Save");
    await page.locator("#results td", { hasText: user }).first().waitFor();
    await send("Add a permission", { Permission: `${user} may eat orders` }, "Add");
    await refused("may");
    await send("Add a permission", { Permission: `${user} may read orders*` }, "Add");
    await use(page.getByRole("link", { name: `${user} may read orders*` }));
    await press(page, "Delete the permission…");
    await confirm("can no longer read");
    await page.waitForURL("**/access");
    await send("Set a quota", { User: user, Quota: "producer_byte_rate", Limit: "fast" }, "Set");
    await refused("must be a number");
    await send("Set a quota", { Limit: "1000000" }, "Set");
    await see("1,000,000");
    await Promise.all([page.waitForEvent("load"), press(page.locator("tr", { hasText: `user ${user}` }), "Remove")]);
    const row = page.locator("tr", { hasText: user }).first();
    await press(row, "Delete…");
    await confirm("can no longer log in", user);
    await row.waitFor({ state: "detached" });
  },
  async "find anything with the keyboard"() {
    await menu("Overview");
    await see("All nodes are active");
    await page.keyboard.press("Control+k");
    await page.keyboard.type("bilng");
    await page.locator("header .matches a", { hasText: "billing" }).waitFor();
    await page.keyboard.press("ArrowDown");
    await page.keyboard.press("Enter");
    await page.waitForURL("**/groups/billing");
  },
  async "see transactions"() {
    await menu("Transactions");
    await see("Readers with isolation.level");
  },
};
const connector = `archive-${suffix}`;
const connectTasks = {
  async "create a connector, see why it fails, and correct it"() {
    await menu("Connect");
    await link("Create a connector");
    await fill(page.locator("main"), { "Kind of connector": "org.apache.kafka.connect.file.FileStreamSinkConnector" });
    await press(page, "Show its settings");
    await see("Destination filename");
    await press(page, "Create");
    await refused("type a name");
    const lines = ["connector.class=FileStreamSink", "topics=orders", "db.password=secret"];
    const typed = { Name: connector, "Settings: a line for each, or JSON": [...lines, "file=/missing/file"].join("\n") };
    await fill(page.locator("main"), typed);
    await press(page, "Create");
    await see("Couldn't find or create file");
    await send("Change the settings", { "Settings, one in each line": "connector.class" }, "Change");
    await refused("Write it like topics=orders");
    lines[2] = "db.password=(hidden)";
    await send("Change the settings", { "Settings, one in each line": [...lines, "file=/dev/null"].join("\n") }, "Change");
    await page.locator("#live td", { hasText: "running" }).waitFor();
  },
  async "pause, resume, restart and stop a connector"() {
    await menu("Connect");
    await link(connector);
    await see("Passwords and keys are hidden.");
    const state = (name) => page.locator("#live dd", { hasText: name }).waitFor();
    // Each change loads the page again.
    const change = (made) => Promise.all([page.waitForEvent("load"), made]);
    await change(press(page, "Pause"));
    await state("paused");
    await change(press(page, "Resume"));
    await state("running");
    await change(press(page, "Restart with all tasks"));
    await press(page, "Forget the offsets, and begin again…");
    await refused("first, and resume it afterwards");
    await change(press(page, "Stop"));
    await state("stopped");
    await press(page, "Forget the offsets, and begin again…");
    await change(confirm("It loses its offsets", connector));
    await see("The change was made.");
    await press(page, `Delete ${connector}…`);
    await confirm("The connector stops", connector);
    await page.waitForURL("**/connect");
  },
};

const chosen = Object.entries({ ...tasks, ...(connect ? connectTasks : {}) }).filter(([name]) => !named.length || named.includes(name));
assert.equal(chosen.length, named.length || chosen.length, "an unknown task");
await page.goto(url);
for (const [place, [name, run]] of chosen.entries()) {
  const began = Date.now();
  let result = "done";
  try {
    await run();
    if (pictures) await page.screenshot({ path: `${pictures}/${place}.png`, fullPage: true });
    await page.evaluate("document.querySelectorAll('details.action').forEach((each) => (each.open = true))");
    assert.deepEqual(await findProblems(page), []);
  } catch (error) {
    result = error.message;
    process.exitCode = 1;
  }
  if (pictures) await page.screenshot({ path: `${pictures}/${place}-forms.png`, fullPage: true });
  console.log(`${Date.now() - began} ms: ${name}: ${result}`);
}
await browser.close();
