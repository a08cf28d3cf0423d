// Helpers for the browser tests. TestDashboard in agent/e2e starts a lab and sets the variables that they read.
import axe from "axe-core";
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { createHmac } from "node:crypto";
import fs from "node:fs";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { chromium } from "playwright-core";

const { CHROMIUM, VZCLUSTER, HOST1_FAULTS, ONLY = "", VZCLUSTER_SCREENSHOTS } = process.env;

/** Every wait ends with a condition. This limit only ends a test that has failed. */
const timeoutMs = 60_000;

export const desktop = { width: 1280, height: 800 };
export const phone = { width: 360, height: 740 };

/** Each test runs in one of these windows. Its name chooses which, so that it gets the same one when it runs alone. */
export const windows = [
  desktop,
  { width: 1366, height: 768 },
  { width: 1920, height: 1080 },
  { width: 1024, height: 768 },
];

/** Runs the command line against the lab, and returns its output as JSON. */
export async function vz(...args) {
  const { stdout } = await promisify(execFile)(VZCLUSTER, ["-o", "json", ...args]);
  return stdout ? JSON.parse(stdout) : undefined;
}

/** Runs a shell script in a container, and returns its output. */
export const inside = async (name, script) =>
  (await promisify(execFile)(VZCLUSTER, ["exec", name, "--", "sh", "-c", script])).stdout;

/** Creates and starts a container. */
export const run = (name, ...flags) =>
  vz("run", name, "--template", "busybox", "--ram", "64M", "--cpus", "0.1", ...flags);

/** Makes the next migration from host1 wait before it copies memory, until `release`. */
export function holdMigration() {
  const failpoint = `${HOST1_FAULTS}/source.memory`;
  fs.mkdirSync(HOST1_FAULTS, { recursive: true });
  fs.writeFileSync(failpoint, "hold");
  return {
    reached: () => eventually(() => fs.accessSync(`${failpoint}.reached`)),
    release: () => fs.rmSync(`${failpoint}.reached`),
  };
}

/** Calls check until it no longer throws. */
export async function eventually(check) {
  for (const deadline = Date.now() + timeoutMs; ; await new Promise((resolve) => setTimeout(resolve, 100))) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"],
});
after(() => browser.close());

/** Defines a browser test that only a long run includes. */
export const longBrowserTest = (name, body) =>
  process.env.VZCLUSTER_TEST_LONG === "1" ? browserTest(name, body) : test.skip(name);

/**
 * Defines a test with a new browser profile. The test fails if a page throws, logs an error, violates the content
 * security policy, calls another site, or has a request or a terminal refused. `expectErrors(pattern)` excuses the
 * errors that the test provokes.
 */
export function browserTest(name, body) {
  test(name, { skip: !new RegExp(ONLY).test(name) }, async () => {
    const viewport = windows[name.length % windows.length];
    const context = await browser.newContext({ ignoreHTTPSErrors: true, viewport, reducedMotion: "reduce" });
    context.setDefaultTimeout(timeoutMs);
    const errors = [];
    const expected = [];
    context.on(
      "response",
      (r) => r.status() >= 400 && errors.push(`status of ${r.status()} ${r.request().method()} ${r.url()}`),
    );
    context.on("page", (page) => page.on("websocket", (socket) => watchTerminal(socket, errors)));
    context.on("weberror", (thrown) => errors.push(thrown.error().stack));
    context.on("console", (line) => {
      const repeatsResponse = line.text().includes("responded with a status");
      if (line.type() === "error" && !repeatsResponse) errors.push(`${line.text()} ${line.location().url}`);
    });
    context.on(
      "request",
      (request) => /^(https:\/\/127(\.\d+){3}:|data:)/.test(request.url()) || errors.push(request.url()),
    );
    await context.addInitScript(() =>
      addEventListener("securitypolicyviolation", (e) => console.error(`CSP: ${e.violatedDirective} ${e.blockedURI}`)),
    );
    await context.addInitScript(recordNotifications);
    const page = await context.newPage();
    try {
      await body(page, (pattern) => expected.push(pattern));
      assert.deepEqual(
        errors.filter((error) => !expected.some((pattern) => pattern.test(error))),
        [],
      );
    } catch (error) {
      console.log(`${page.url()}\n${await page.locator("body").ariaSnapshot()}\n${errors.join("\n")}`);
      await screenshot(page, `failed ${name}`);
      throw error;
    } finally {
      await context.close();
    }
  });
}

/** The agent accepts the WebSocket of a terminal first. It refuses the command in its last message, on channel 5. */
function watchTerminal(socket, errors) {
  socket.on("framereceived", ({ payload }) => {
    const error = payload[0] === 5 && JSON.parse(payload.subarray(1)).error;
    if (error) errors.push(`terminal refused (${error.code}): ${error.message}`);
  });
}

/** Runs in the page. A notification disappears by itself, so a slow test could miss it. */
function recordNotifications() {
  window.notifications = new Set();
  new MutationObserver(() => {
    for (const toast of document.querySelectorAll("[aria-label=Notifications] > *")) {
      window.notifications.add(toast.textContent);
    }
  }).observe(document, { childList: true, subtree: true });
}

/** Waits until the page has shown a notification that matches. */
export const notified = (page, pattern) =>
  eventually(async () => assert.match(await page.evaluate(() => [...window.notifications].join("\n")), pattern));

/** Saves a picture of the page if VZCLUSTER_SCREENSHOTS is set. */
export async function screenshot(page, name) {
  if (!VZCLUSTER_SCREENSHOTS) return;
  await page.screenshot({ path: `${VZCLUSTER_SCREENSHOTS}/${name.replace(/\W+/g, "-")}.png`, fullPage: true });
}

/** Like `screenshot`, in both themes and at the width of a phone. */
export async function screenshots(page, name) {
  if (!VZCLUSTER_SCREENSHOTS) return;
  await settled(page);
  await screenshot(page, `light ${name}`);
  await page.emulateMedia({ colorScheme: "dark" });
  await screenshot(page, `dark ${name}`);
  await page.emulateMedia({ colorScheme: "light" });
  const size = page.viewportSize();
  await page.setViewportSize(phone);
  await settled(page);
  await screenshot(page, `phone ${name}`);
  await page.setViewportSize(size);
}

export const heading = (page, name) => page.getByRole("heading", { level: 1, name, exact: true });
export const button = (scope, name) => scope.getByRole("button", { name, exact: true });
export const link = (scope, name) => scope.getByRole("link", { name, exact: true });
export const menu = (page) => page.getByRole("navigation", { name: "Main" });

/** Opens a section of a dialog. */
export const expand = (page, title) => page.locator("dialog summary").filter({ hasText: title }).click();

/** Chooses an action from the menu of a container's page. */
export async function more(page, action) {
  await button(page, "More").click();
  await button(page, action).click();
}

/** Opens a link from `vzcluster ui`, and waits until the page follows the event stream. */
export async function logIn(page, ...flags) {
  await page.goto((await vz("ui", ...flags)).url);
  await page.getByRole("banner").getByText("live", { exact: true }).waitFor();
}

/** Returns the TOTP code of a seed in Base32. A code works once; `ahead: 1` gives the next one, which is also valid. */
export function totp(seed, { ahead = 0 } = {}) {
  const bits = [...seed].map((c) => "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567".indexOf(c).toString(2).padStart(5, "0"));
  const key = Buffer.from(
    bits
      .join("")
      .match(/.{8}/g)
      .map((byte) => parseInt(byte, 2)),
  );
  const step = Buffer.alloc(8);
  step.writeBigUInt64BE(BigInt(Math.floor(Date.now() / 30_000) + ahead));
  const mac = createHmac("sha1", key).update(step).digest();
  return String((mac.readUInt32BE(mac[19] & 15) & 0x7fffffff) % 1e6).padStart(6, "0");
}

/** Fills in the login page. With a seed, the page gets one 403 from /v1/sessions/password, which asks for the code. */
export async function logInWithPassword(page, user, password, seed) {
  await page.getByLabel("User", { exact: true }).fill(user);
  await page.getByLabel("Password", { exact: true }).fill(password);
  await button(page, "Log in").click();
  if (seed) {
    const field = page.getByLabel("Code", { exact: true });
    await field.waitFor();
    await screenshot(page, "login code");
    await field.fill(totp(seed, { ahead: 1 }));
    await button(page, "Log in").click();
  }
  await button(page, "Log out").waitFor();
}

/** Turns on TOTP for the user who is logged in, and returns the seed. */
export async function turnOnTOTP(page, password) {
  await choose(page, "Account");
  await button(page, "Turn on TOTP").click();
  const seed = await page.getByRole("dialog").locator("code").innerText();
  await submit(page, "Turn on", { Password: password, Code: totp(seed) });
  return seed;
}

/** Shows the page at an address such as "#/containers", and waits for its data. */
export async function visit(page, hash) {
  await page.evaluate(async (hash) => {
    if (location.hash === hash) return;
    location.hash = hash;
    await new Promise((resolve) => addEventListener("hashchange", resolve, { once: true }));
  }, hash);
  await settled(page);
}

/** Opens a page from the menu. A click returns while the previous page, which may have similar buttons, still shows. */
export async function choose(page, title) {
  await link(menu(page), title).click();
  await heading(page, title).waitFor();
}

/** Waits until the page has rendered and shows no loading state. */
export async function settled(page) {
  await page.evaluate(() => new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve))));
  await page.getByRole("heading", { level: 1 }).waitFor();
  await page.getByRole("status").filter({ hasText: "Loading" }).first().waitFor({ state: "hidden" });
}

/** Returns what axe finds wrong with the page, as lines of text. `rules` selects some of its rules. */
export async function accessibilityFaults(page, rules) {
  // A script element would violate the content security policy.
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  const check = () =>
    page.evaluate(async (runOnly) => {
      const { violations } = await window.axe.run({
        resultTypes: ["violations"],
        preload: false,
        ...(runOnly && { runOnly }),
      });
      return violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`));
    }, rules);
  // A live page can change while axe reads it, so a fault counts only if it is found twice.
  return (await check()).length > 0 ? check() : [];
}

/** Adds empty rows to the tables of a dialog: addRows(page, "rule", "rule", "port"). */
export async function addRows(page, ...nouns) {
  for (const noun of nouns) await button(page, `Add ${noun}`).click();
}

/** Fills in the open dialog by its labels, checks its accessibility, submits it, and waits until it closes. */
export async function submit(page, action, fields = {}) {
  const dialog = page.getByRole("dialog");
  for (const [label, value] of Object.entries(fields)) {
    const field = dialog.getByLabel(label, { exact: true });
    await ((await field.evaluate((e) => e.tagName)) === "SELECT" ? field.selectOption(value) : field.fill(value));
  }
  await button(dialog, action).click({ trial: true }); // waits until it is enabled
  assert.deepEqual(await accessibilityFaults(page), []);
  await screenshots(page, `dialog ${await dialog.getByRole("heading").innerText()}`);
  await button(dialog, action).click();
  await dialog.waitFor({ state: "hidden" });
}
