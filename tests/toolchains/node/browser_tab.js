// One tab of Chromium that a test drives step by step: node browser_tab.js CHROMIUM CONTEXT_AS_JSON
// Each line of the input is the JSON of an expression with `page`. Each line of the output has its result or its error.
import { createInterface } from "node:readline";
import { chromium } from "playwright-core";
import { findProblems } from "./page_problems.js";

const disabled = ["gpu", "quic", "background-networking", "component-update", "sync"];
const args = ["--no-first-run", ...disabled.map((each) => `--disable-${each}`)];
const browser = await chromium.launch({ executablePath: process.argv[2], args });
const context = await browser.newContext({ viewport: { width: 1280, height: 900 }, ...JSON.parse(process.argv[3]) });
const page = await context.newPage();
page.setDefaultTimeout(60_000);
const errors = [];
page.on("pageerror", (error) => errors.push(error.stack));

for await (const line of createInterface({ input: process.stdin })) {
  let result;
  try {
    result = await new Function("page", "findProblems", `return ${JSON.parse(line)}`)(page, findProblems);
  } catch (error) {
    errors.push(error.message, await page.locator("body").innerText());
  }
  console.log(JSON.stringify({ result, errors: errors.splice(0) }));
}
await browser.close();
