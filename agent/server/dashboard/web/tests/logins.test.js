// Logins in Chromium. To run them: make test-long PKG=./agent/server RUN=TestLoginsInBrowser
import assert from "node:assert/strict";
import { accessibilityFaults, browserTest, button, choose, desktop, heading, logInWithPassword } from "./browser.js";
import { phone, screenshot, settled, submit, turnOnTOTP } from "./browser.js";

const { ORIGIN, PASSWORD, ADMIN_TOKEN } = process.env;

/** A logout ends the requests that are under way. */
const loggedOut = /status of 401 |net::ERR_.*\/v1\//;

async function inspect(page, name) {
  for (const [colorScheme, size] of [
    ["dark", phone],
    ["light", desktop],
  ]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize(size);
    await settled(page);
    assert.deepEqual(await accessibilityFaults(page), []);
    await screenshot(page, `${name} ${colorScheme}`);
  }
}

async function secondTab(page) {
  const tab = await page.context().newPage();
  await tab.goto(ORIGIN);
  await button(tab, "Log out").waitFor();
  return tab;
}

browserTest("a user changes the password, turns on TOTP, and manages tokens", async (page, expectErrors) => {
  expectErrors(loggedOut);
  expectErrors(/status of 403 .*\/v1\/sessions\/password/);
  await page.goto(ORIGIN + "/#/account");
  await page.getByLabel("User").fill("ann");
  await page.getByLabel("Password").fill("wrong");
  await button(page, "Log in").click();
  await page.getByRole("alert").getByText("password is wrong").waitFor();
  await inspect(page, "login");
  await logInWithPassword(page, "ann", PASSWORD);
  await heading(page, "Account").waitFor();

  const password = "a much better password";
  await button(page, "Change password").click();
  const fields = { "Current password": PASSWORD, "New password": password, "Repeat the new password": password };
  await submit(page, "Change password", fields);
  const seed = await turnOnTOTP(page, password);
  await button(page, "New token").click();
  await button(page, "Create token").click();
  const [, id] = (await page.getByText(/^vzu_/).innerText()).split("_");
  await button(page, "Close").click();
  await button(page, `Revoke token ${id}`).waitFor();
  await inspect(page, "account");
  await button(page, `Revoke token ${id}`).click();
  await submit(page, "Revoke token");
  await button(page, `Revoke token ${id}`).waitFor({ state: "hidden" });

  const tab = await secondTab(page);
  await button(tab, "Log out").click();
  await tab.close();
  await logInWithPassword(page, "ann", password, seed);
});

browserTest("an API token logs in all tabs without being stored, and sets a password", async (page) => {
  await page.goto(ORIGIN);
  await button(page, "Use an API token").click();
  await page.getByLabel("API token").fill(ADMIN_TOKEN);
  await button(page, "Log in").click();
  await choose(page, "Users");
  assert.ok(!(await page.evaluate(() => JSON.stringify([localStorage, sessionStorage]))).includes(ADMIN_TOKEN));
  await button(page, "Password of boss").click();
  await submit(page, "Save", { "New password": PASSWORD });
  await inspect(page, "users");
  await secondTab(page);
});

browserTest("the identity provider logs in, but only where the login began", async (page) => {
  await page.goto(ORIGIN + "/?code=foreign&state=foreign");
  await page.getByRole("alert").getByText("did not start").waitFor();
  await page.goto(ORIGIN + "/#/account");
  await button(page, "Log in with Example ID").click();
  await page.getByText("You are oidc:kim, with the role operator in project acme.").waitFor();
  assert.equal(page.url(), ORIGIN + "/#/account");
  await inspect(page, "account oidc");
  await secondTab(page);
});
