// Sets up a Debian server in the browser. TestHostingMonth in agent/e2e then logs in to it by SSH.
import assert from "node:assert/strict";
import { browserTest, button, choose, expand, heading, link, more, notified, screenshots } from "./browser.js";
import { addRows, logInWithPassword, submit, turnOnTOTP, visit, vz } from "./browser.js";

const { PUBLIC_KEY, SECOND_KEY, PASSWORD } = process.env;

browserTest("a customer sets up a server", async (page, expectErrors) => {
  expectErrors(/status of 401 |status of 403 .*\/v1\/sessions\/password|net::ERR_.*\/v1\//);
  await page.goto(new URL((await vz("ui")).url).origin);
  await logInWithPassword(page, "ann", PASSWORD);
  const seed = await turnOnTOTP(page, PASSWORD);
  await button(page, "Log out").click();
  await logInWithPassword(page, "ann", PASSWORD, seed);
  await choose(page, "Containers");
  await button(page, "Create container").click();
  for (const title of ["More options", "Firewall", "Start and sleep"]) await expand(page, title);
  await addRows(page, "rule");
  await submit(page, "Create", {
    ...{ Name: "server", Template: "debian-12", "SSH keys": PUBLIC_KEY, "Root password": "open sesame" },
    ...{ "Ports of rule 1": "22", "Other incoming traffic": "deny", "Sleep after": "1h" },
  });
  await heading(page, "server").waitFor();
  await more(page, "Root access");
  await submit(page, "Save", { "SSH keys": SECOND_KEY });
  await screenshots(page, "server");

  await choose(page, "Volumes");
  await button(page, "Create volume").click();
  await submit(page, "Create", { Name: "files" });
  await button(page, "Attach files").click();
  await submit(page, "Attach", { Container: "server", Path: "/srv" });
  await link(page, "server").waitFor();
  await screenshots(page, "volumes");

  // Every section must read back what it shows: an unchanged form has nothing to save.
  const { id } = await vz("show", "acme/server");
  await visit(page, `#/containers/${id}/settings`);
  await screenshots(page, "settings of a customer");
  for (const edit of await page.getByRole("button", { name: /^Edit / }).all()) {
    await edit.click();
    assert.ok(await button(page, "Save").isDisabled());
    await screenshots(page, await edit.getAttribute("aria-label"));
    await button(page, "Cancel").click();
  }
  for (const Environment of ["A=1\nB=2", "A=3"]) {
    await button(page, "Edit Application").click();
    await submit(page, "Save", { Environment });
  }
  assert.deepEqual((await vz("show", "acme/server")).env, { A: "3" });

  await button(page, "Restart").click();
  await submit(page, "Restart");
  await notified(page, /Restarted server/);
});
