// The first steps on a new cluster, which has no template. TestDashboard in agent/e2e runs them first.
import assert from "node:assert/strict";
import { browserTest, button, choose, logIn, logInWithPassword, notified, screenshots, submit, vz } from "./browser.js";

browserTest("an administrator builds the first template", async (page) => {
  await logIn(page);
  await button(page, "Create container").click();
  await page.getByText("A container needs a template.").waitFor();
  await screenshots(page, "no template");
  await button(page, "Build template").click();
  await page.getByLabel("Distribution").selectOption("busybox");
  await button(page, "Build").click();
  await notified(page, /Built template busybox/);
  await submit(page, "Create", { Name: "first", Memory: "64M" });
  assert.equal((await vz("show", "first")).template, "busybox");
  await page.goto("about:blank");
  await vz("destroy", "--yes", "--now", "first");
  for (const { id } of await vz("user", "token", "ls")) await vz("user", "token", "revoke", id);
});

browserTest("a new user gets a password, and a bad password creates no user", async (page, expectErrors) => {
  expectErrors(/status of 400 POST .*\/users$|status of 401 |net::ERR_.*\/v1\//); // a logout ends running requests
  await logIn(page);
  await choose(page, "Users");
  await button(page, "Create user").click();
  await page.getByLabel("Name", { exact: true }).fill("kim");
  await page.getByLabel("Password", { exact: true }).fill("too short");
  await button(page, "Create").click();
  await page.getByRole("alert").getByText("a password must have").waitFor();
  await submit(page, "Create", { Password: "a password for kim" });
  await button(page, "Log out").click();
  await logInWithPassword(page, "kim", "a password for kim");
  assert.doesNotMatch(JSON.stringify(await vz("events")), /too short|password for kim/);
  await page.goto("about:blank");
  await vz("user", "rm", "kim");
});
