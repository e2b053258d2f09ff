// Uses the console in Chromium, as people do: node console.js CHROMIUM URL
// After the line "kill a node", the other side kills node 2.
import assert from "node:assert/strict";
import { chromium } from "playwright-core";
import { findProblems } from "./page_problems.js";

const [executablePath, url] = process.argv.slice(2);
const disabled = ["gpu", "quic", "background-networking", "component-update", "sync"];
const args = ["--no-first-run", ...disabled.map((each) => `--disable-${each}`)];
const browser = await chromium.launch({ executablePath, args });

const open = async (options = {}) => {
  // The page's own rules forbid scripts from elsewhere, which axe-core is.
  const page = await (await browser.newContext({ bypassCSP: true, ...options })).newPage();
  page.setDefaultTimeout(60_000);
  page.on("pageerror", (error) => assert.fail(error));
  page.on("console", (message) => assert.notEqual(message.type(), "error", message.text()));
  return page;
};

// A topic is created, filled and searched with forms alone.
const page = await open();
await page.goto(`${url}/topics`);
await page.getByText("Create a topic").click();
await page.getByLabel("Name", { exact: true }).fill("browsed");
await page.getByLabel("Partitions").fill("2");
await page.getByRole("button", { name: "Create" }).click();
await page.waitForURL("**/topics/browsed");
for (const value of ['{"customer": {"id": 42}}', "<b>bold</b>"]) {
  await page.goto(`${url}/topics/browsed`);
  await page.getByRole("link", { name: "Send a message" }).click();
  await page.getByLabel("Value", { exact: true }).fill(value);
  await page.getByRole("button", { name: "Send", exact: true }).click();
  await page.waitForURL("**count=1*");
}
await page.goto(`${url}/topics/browsed`);
await page.getByPlaceholder("Search messages").fill("customer.id=42");
await page.getByLabel("Where to search").selectOption("field");
await page.keyboard.press("Tab");
await page.getByRole("button", { name: "Show" }).click();
await page.waitForURL("**find=customer*");
assert.equal(await page.locator(".messages details").count(), 1);

// A refused form says why, and keeps what was typed.
await page.goto(`${url}/topics/browsed/send`);
await page.getByLabel("Value", { exact: true }).fill("0");
await page.getByLabel("Value written as").first().selectOption("hex");
page.removeAllListeners("console");
await page.getByRole("button", { name: "Send", exact: true }).click();
await page.getByRole("alert").getByText("Type two digits for each byte").waitFor();
assert.equal(await page.getByLabel("Value", { exact: true }).inputValue(), "0");
await page.getByLabel("Value", { exact: true }).fill("00");
await page.getByRole("button", { name: "Send", exact: true }).click();
await page.waitForURL("**count=1*");

// Messages that are written after the page was loaded appear without loading it again.
const reader = await open();
await reader.goto(`${url}/topics/browsed`);
for (const value of ["written before the click", "written after it"]) {
  await page.request.post(`${url}/topics/browsed/messages`, { form: { value } });
  const button = reader.getByRole("button", { name: "Follow new messages" });
  if (await button.count()) await button.click();
  await reader.getByText(value).first().waitFor();
}

// The focus stays on a link when the numbers around it are replaced.
await page.goto(url);
const topics = page.locator("#live a[href='/topics']");
await topics.focus();
await page.evaluate("document.getElementById('live').dataset.isOld = 'true'");
await page.locator("#live:not([data-is-old])").waitFor();
assert.equal(await page.evaluate("document.activeElement.getAttribute('href')"), "/topics");

// Nothing is called fine while the node does not answer.
await page.locator("#live .fine").waitFor();
await page.context().setOffline(true);
await page.getByText("These numbers are old").waitFor();
assert.equal(await page.locator("#live .fine").count(), 0);
await page.context().setOffline(false);
await page.locator("#live .fine").waitFor();

// The same holds for a node that hangs, also while text is selected. An answer that is only slow changes nothing.
const watcher = await open();
await watcher.clock.install();
await watcher.goto(url);
await watcher.clock.pauseAt(Date.now() + 3_600_000);
await watcher.reload();
await watcher.locator("h1").selectText();
let hold;
const held = new Promise((resolve) => (hold = resolve));
await watcher.route("**/", hold);
await watcher.clock.runFor(15_000);
assert.equal(await watcher.locator("#live .fine").count(), 1);
await watcher.clock.runFor(10_000);
await watcher.getByText("These numbers are old").waitFor();
assert.equal(await watcher.locator("#live .fine").count(), 0);
await watcher.evaluate("getSelection().empty()");
await (await held).continue();
await watcher.locator("#live .fine").waitFor();
await watcher.close();

// Anything is found from everywhere, with the keyboard alone.
await page.keyboard.press("Control+k");
await page.keyboard.type("BRO");
await page.locator("header .matches a", { hasText: "browsed" }).waitFor();
await page.keyboard.press("ArrowDown");
await page.keyboard.press("Enter");
await page.waitForURL("**/topics/browsed");

// Lists are filtered as one types.
await page.goto(`${url}/topics`);
await page.keyboard.press("/");
await page.keyboard.type("brow");
await page.getByText("1 topic", { exact: true }).waitFor();
assert.match(page.url(), /filter=brow/);

// The numbers of the filtered list stay up to date.
await page.evaluate("document.getElementById('results').dataset.isOld = 'true'");
await page.locator("#results:not([data-is-old])").waitFor();
assert.equal(await page.locator("tbody tr").count(), 1);

const paths = ["/", "/nodes/1", "/topics/browsed/send", "/topics", "/topics/browsed", "/topics/orders?count=1", "/groups", "/groups/billing"];
paths.push("/groups/billing/reset?to=earliest", "/transactions", "/clients", "/schemas", "/access", "/topics/missing");
paths.push("/search?q=o", "/connect", "/mirrors", "/moves", "/moves/plan?topic=orders&replicas=2");
// The longest names, and messages with HTML.
const [topic, group] = ["t".repeat(249), `<b>${"g".repeat(242)}</b>`].map(encodeURIComponent);
paths.push(`/topics/${topic}`, `/topics/${topic}/send`, `/groups/${group}`, `/groups/${group}/reset?to=earliest`);
const problems = [];
const screens = { phone: { width: 360, height: 740, colorScheme: "dark" }, desk: { width: 1280, height: 900, colorScheme: "light" } };
for (const [screen, { colorScheme, ...viewport }] of Object.entries(screens)) {
  const visitor = await open({ colorScheme, viewport });
  visitor.removeAllListeners("console"); // a missing topic is an error, and shall be one
  for (const path of paths) {
    await visitor.goto(url + path);
    await visitor.evaluate("document.querySelectorAll('details.action, #list > details').forEach((each) => (each.open = true))");
    if (await visitor.locator("b").count()) problems.push(`${path}: text of a client is HTML`);
    problems.push(...(await findProblems(visitor)).map((problem) => `${path}, ${screen}: ${problem}`));
  }
  await visitor.close();
}
assert.deepEqual(problems, []);

// The overview notices a lost node by itself, and messages stay readable.
await page.goto(url);
await page.getByText("All nodes are active").waitFor();
console.log("kill a node");
await page.getByText("Node 2 is not available").first().waitFor();
await page.goto(`${url}/topics/orders`);
assert.equal(await page.locator(".messages details").count(), 25);
await browser.close();
