// The dashboard in Chromium, against a lab of three hosts. To run them: go test -v -run TestDashboard ./agent/e2e/
import assert from "node:assert/strict";
import {
  accessibilityFaults,
  addRows,
  browserTest,
  button,
  choose,
  desktop,
  eventually,
  expand,
  heading,
  holdMigration,
  inside,
  link,
  logIn,
  longBrowserTest,
  menu,
  more,
  notified,
  phone,
  run,
  screenshot,
  screenshots,
  settled,
  submit,
  visit,
  vz,
  windows,
} from "./browser.js";

await vz("project", "create", "acme", "--containers", "5");
const roles = ["viewer", "operator", "admin"];
for (const role of roles) await vz("user", "create", `acme-${role}`, "--role", role, "--project", "acme");
await vz("user", "create", "vic", "--role", "viewer");
await vz("volume", "create", "data");
const database = "database-with-a-long-name-that-fits-no-column";
const [web] = await Promise.all([
  run("web", "--host", "host2", "--label", "tier=front", "--publish", "8080:80", "--volume", "data:/srv"),
  run(database, "--host", "host2"),
  run("shop", "--host", "host3", "--project", "acme"),
]);

/** A refresh can meet a container that is changing or gone. The page repeats it. */
const changing = /status of (404|409|50[234]) GET .*\/v1\/(containers|stats|disk|events|operations)\b/;

const row = (page, name) => page.getByRole("row").filter({ has: link(page, name) });
const tab = (page, name) => link(page.getByRole("navigation", { name: "Container" }), name);

browserTest("a login link works once, and the first page is small", async (page, expectErrors) => {
  const responses = [];
  page.on("response", (response) => response.url().includes("/v1/events/stream") || responses.push(response));
  const { url, code } = await vz("ui");
  await page.goto(url);
  await heading(page, "Overview").waitFor();
  await settled(page);
  assert.ok(!page.url().includes(code), "the code stays in the address");
  assert.deepEqual(await page.context().cookies(), []);
  const sizes = await Promise.all(responses.map((response) => response.request().sizes()));
  const bytes = sizes.reduce((sum, size) => sum + size.responseHeadersSize + size.responseBodySize, 0);
  console.log(`The first page takes ${bytes} bytes in ${sizes.length} responses.`);
  assert.ok(bytes > 10_000 && bytes <= 300_000, `the first page takes ${bytes} bytes`);

  await page.reload();
  await button(page, "Log out").click();
  await heading(page, "Log in").waitFor();
  await eventually(async () => assert.deepEqual(await vz("user", "token", "ls"), []));
  expectErrors(/status of 40[13] |net::ERR_.*\/v1\//); // the logout has ended the requests that were under way
  await page.goto(url);
  await page.getByRole("alert").getByText("already used").waitFor();
  for (const colorScheme of ["light", "dark"]) {
    await page.emulateMedia({ colorScheme });
    await settled(page);
    assert.deepEqual(await accessibilityFaults(page), []);
  }
});

browserTest("the browser enforces the content security policy, and axe finds a fault", async (page, expectErrors) => {
  expectErrors(/^CSP: |Content Security Policy/);
  await page.goto(new URL((await vz("ui")).url).origin);
  await heading(page, "Log in").waitFor();
  const violation = page.waitForEvent("console", (line) => line.text().startsWith("CSP: style-src"));
  await page.evaluate(() => document.body.insertAdjacentHTML("beforeend", '<button style="color: red"></button>'));
  await violation;
  assert.match((await accessibilityFaults(page)).join("\n"), /button-name/);
});

browserTest("an API token logs in until it is revoked", async (page, expectErrors) => {
  const { id, token } = await vz("user", "token", "create", "vic");
  await page.goto(new URL((await vz("ui")).url).origin + "/#/containers");
  await button(page, "Use an API token").click();
  await page.getByLabel("API token").fill(token);
  await button(page, "Log in").click();
  await link(page, "web").waitFor();
  assert.equal(await page.getByRole("button", { name: /^(Create|Stop)/ }).count(), 0, "a viewer can change containers");
  expectErrors(/status of 401 |net::ERR_.*\/v1\//);
  await vz("user", "token", "revoke", id);
  await page.getByText("expired or was revoked").waitFor();
});

const publicKey = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ2bLQYkPMSd1TnPLEfzD9TNBEH6PK2ni4t2xZq0vBPo me";

browserTest("create, change, clone, reinstall, stop and destroy a container", async (page, expectErrors) => {
  expectErrors(/status of 400 POST .*\/containers\?/);
  expectErrors(changing);
  await vz("volume", "create", "posts", "--size", "64M");
  await logIn(page);
  await choose(page, "Containers");
  await button(page, "Create container").click();
  await page.getByLabel("Start it now").uncheck();
  await screenshots(page, "create");
  await page.getByLabel("Disk", { exact: true }).fill("1M");
  await button(page, "Create").click();
  await page.getByRole("dialog").getByRole("alert").getByText("too small for “Disk”").waitFor();
  for (const title of ["More options", "Network", "Volumes and features"]) await expand(page, title);
  await addRows(page, "port", "port", "volume");
  await submit(page, "Create", {
    ...{ Name: "blog", Memory: "64M", Disk: "256M", "SSH keys": publicKey, "Root password": "open sesame" },
    ...{ "Host port of port 1": "8081", "Host port of port 2": "8082", "Container port of port 2": "81" },
    ...{ "Name of volume 1": "posts", "Path of volume 1": "/srv" },
  });
  await heading(page, "blog").waitFor();
  const shows = (fields) =>
    eventually(async () => {
      const container = await vz("show", "blog");
      assert.deepEqual(container, { ...container, ...fields });
    });
  await shows({ state: "stopped", ram: 64 << 20, disk: 256 << 20 });

  await button(page, "Start").click();
  await notified(page, /Started blog/);
  await shows({ state: "running" });
  assert.match(await inside("blog", "cat /root/.ssh/authorized_keys /etc/passwd"), /Po me\nroot:\$6\$/);
  assert.equal((await vz("show", "blog")).volume[0].path, "/srv");

  await tab(page, "Settings").click();
  const fact = (name) => page.locator(".facts > div").filter({ has: page.getByText(name, { exact: true }) });
  for (const [name, value] of Object.entries({ Hostname: "blog", "Visible CPUs": "1", "Placement policy": "spread" })) {
    await fact(name).getByText(value, { exact: true }).waitFor();
  }
  await button(page, "Edit Network").click();
  await button(page, "Remove port 1").click();
  await addRows(page, "port", "interface");
  await submit(page, "Save", {
    "Host port of port 2": "8083",
    "Protocol of port 2": "udp",
    "Outgoing bandwidth": "10mbit",
  });
  const publish = [
    { host: 8082, container: 81, proto: "tcp" },
    { host: 8083, container: 8083, proto: "udp" },
  ];
  await shows({ publish, net_out: 10_000_000, ram: 64 << 20 });
  assert.equal((await vz("show", "blog")).nic[0].name, "eth1");

  await button(page, "Edit Firewall").click();
  await addRows(page, "rule", "rule");
  await page.getByLabel("Ports of rule 1").fill("80-90");
  await button(page, "Move rule 2 up").click();
  await submit(page, "Save", {
    ...{ "Action of rule 1": "deny", "Direction of rule 1": "outgoing", "Other side of rule 1": "192.0.2.1" },
    "Other incoming traffic": "deny",
  });
  const rules = [
    { action: "deny", out: true, proto: "tcp", peer: "192.0.2.1/32" },
    { action: "allow", proto: "tcp", first: 80, last: 90 },
  ];
  await shows({ firewall: { in: "deny", rules } });
  await screenshots(page, "settings");

  await tab(page, "Snapshots").click();
  await button(page, "Create snapshot").click();
  await submit(page, "Create", { Name: "before" });
  await button(page, "Restore before").waitFor();
  await eventually(async () => assert.equal((await vz("show", "blog")).snapshots[0].name, "before"));

  await more(page, "Clone");
  await page.getByLabel("Leave out its volumes").check();
  await submit(page, "Clone");
  await heading(page, "blog-copy").waitFor();
  await more(page, "Reinstall");
  await submit(page, "Reinstall", { "SSH keys": publicKey.replace(/me$/, "new") });
  await eventually(async () =>
    assert.match(await inside("blog-copy", "cat /root/.ssh/authorized_keys /etc/passwd"), /^\S+ \S+ new\nroot:x:/),
  );
  await button(page, "Destroy").click();
  await page.getByLabel("Bypass the trash").check(); // a later drain would migrate the trash too
  await submit(page, "Destroy");
  await heading(page, "Containers").waitFor();
  await link(page, "blog-copy").waitFor({ state: "hidden" });

  await page.getByLabel("Select web", { exact: true }).check(); // the search hides it, so it must keep running
  await page.getByRole("searchbox").fill("blog");
  await page.getByLabel("Select all").check();
  await screenshots(page, "selection");
  await button(page.getByRole("group", { name: "Selected containers" }), "Stop").click();
  await submit(page, "Stop");
  await notified(page, /Stopped 1 container/);
  await shows({ state: "stopped" });
  await vz("destroy", "--yes", "--now", "blog");
});

browserTest("a terminal opens in every window, and follows its size", async (page) => {
  await logIn(page);
  const terminal = page.getByRole("region", { name: "Terminal" });
  const hasItsSize = () =>
    eventually(async () => {
      const rows = await page.locator(".xterm-rows > div").count();
      await page.keyboard.type("clear; echo rows $(stty size)\n");
      await terminal.getByText(new RegExp(`^rows ${rows} `)).waitFor({ timeout: 2000 });
      const { y, height } = await terminal.boundingBox();
      assert.ok(y + height <= page.viewportSize().height, "the terminal ends below the window");
    });
  for (const [index, size] of [...windows, phone].entries()) {
    await visit(page, "#/account");
    await page.setViewportSize(size);
    await visit(page, `#/containers/${web.id}/terminal`);
    await terminal.getByText("connected", { exact: true }).waitFor();
    await hasItsSize();
    await page.setViewportSize({ width: size.width + 150, height: 600 + 20 * index });
    await hasItsSize();
  }
});

browserTest("the list shows what containers use, and sorts by it", async (page) => {
  await inside("acme/shop", "dd if=/dev/urandom of=/big bs=1M count=20 && cp /big /dev/shm && sync");
  await logIn(page);
  await choose(page, "Containers");
  const names = () => page.getByRole("row").getByRole("link").allInnerTexts();
  for (const title of ["Memory", "Disk"]) {
    await button(page, title).click();
    await eventually(async () => assert.equal((await names())[0], "shop"));
    assert.match(
      await page.getByRole("meter", { name: `${title} of shop` }).getAttribute("aria-valuetext"),
      /^\d\d.* MiB/,
    );
  }
  await page.getByRole("meter", { name: "CPU of shop" }).waitFor();
  await screenshots(page, "containers");
  await button(page, "Disk").click();
  assert.equal((await names()).at(-1), "shop");
});

browserTest("a terminal wakes its container and survives a migration, which is visible", async (page, expectErrors) => {
  // The terminal reconnects until the target has the container.
  expectErrors(/WebSocket connection to .* failed|^terminal refused (?!.*invalid request)/);
  expectErrors(changing);
  const { id } = await run("shell", "--host", "host1"); // the browser talks to host2, which forwards
  await logIn(page);
  await visit(page, `#/containers/${id}`);
  await button(page, "Sleep").click();
  await button(page, "Wake").waitFor();
  await screenshots(page, "sleeping");
  await tab(page, "Terminal").click();
  const terminal = page.getByRole("region", { name: "Terminal" });
  const type = async (line, output) => {
    await terminal.getByRole("textbox").focus();
    await page.keyboard.type(line + "\n");
    await terminal.getByText(output).waitFor();
  };
  await terminal.getByText("connected", { exact: true }).waitFor();
  await type(String.raw`answer=$((6*7)); printf '\033[38;2;255;128;0mset-%s\033[0m\n' $answer`, "set-42");

  const overview = await page.context().newPage();
  await overview.goto(new URL(page.url()).origin);
  const hold = holdMigration();
  await button(page, "Migrate").click();
  await submit(page, "Migrate", { "Target host": "host3" });
  await hold.reached();
  await page.getByRole("list", { name: "Phases" }).waitFor();
  await overview.getByRole("list", { name: "Phases" }).locator("[aria-current=step]").waitFor();
  assert.deepEqual(await accessibilityFaults(overview), []);
  await screenshot(overview, "during a migration");
  hold.release();
  await notified(page, /Migrated shell to host3 with \d.* of downtime/);
  await overview.getByText(/^\d.* of downtime$/).waitFor();
  await overview.close();

  assert.equal((await vz("show", "shell")).host, "host3");
  await type("echo kept-$answer", "kept-42");
  await screenshot(page, "after a migration");
  await type("exit 3", "exited with status 3");
});

browserTest("preview, approve, follow and stop a drain", async (page, expectErrors) => {
  expectErrors(changing);
  await Promise.all(["one", "two"].map((name) => run(name, "--host", "host1")));
  const left = async () => (await vz("ls")).filter(({ host }) => host === "host1").length;
  const migrations = page.getByRole("table", { name: "Migrations" });
  const preview = async () => {
    await choose(page, "Plans");
    await page.getByRole("link", { name: /^Drain a host/ }).click();
    await page.getByLabel("Concurrent migrations").selectOption("1");
    await page.getByLabel("Host", { exact: true }).selectOption("host1");
    await migrations.waitFor();
  };
  const approve = async () => {
    await button(page, "Approve and start").click();
    await page.waitForURL(/#\/plans\/(?!drain)\w/);
    if (!page.url().includes("changed=1")) return;
    await page.getByText("This plan differs from the preview").waitFor(); // new measurements have changed a target
    await button(page, "Approve and start").click();
  };
  await logIn(page);
  await preview();
  await link(migrations, "one").waitFor();
  await link(migrations, "two").waitFor();
  assert.deepEqual(await accessibilityFaults(page), []);
  await screenshot(page, "preview of a drain");
  assert.equal((await vz("host", "ls")).find(({ name }) => name === "host1").state, "active");

  const hold = holdMigration();
  await approve();
  await hold.reached();
  await button(page, "Stop").click();
  await submit(page, "Stop plan");
  hold.release();
  await page.getByRole("status").getByText("stopped", { exact: true }).waitFor();
  await eventually(async () => assert.equal(await left(), 1));

  await eventually(async () => assert.deepEqual((await vz("status")).operations ?? [], []));
  await preview();
  await approve();
  await page.getByRole("status").getByText("done", { exact: true }).waitFor();
  await eventually(async () => assert.equal(await left(), 0));
  await vz("host", "activate", "host1");
});

browserTest("the pages show use, shortages, and what reserving by demand would save", async (page) => {
  await page.route("**/v1/savings", (route) =>
    route.fulfill({
      json: { by_limits: { hosts: 3, watts: 540 }, by_demand: { hosts: 1, watts: 180 }, unmeasured: 2 },
    }),
  );
  await page.route("**/v1/status", async (route) => {
    const status = await vz("status");
    const shortage = { resource: "memory", detail: "92% is in use", remedy: "add a host" };
    Object.assign(status.hosts[0], { used_ram: 942 << 20, usable_ram: 1 << 30, shortages: [shortage] });
    await route.fulfill({ json: status });
  });
  await logIn(page);
  await page.getByText("is short of memory: 92% is in use. Add a host.").waitFor();
  assert.equal(await page.getByRole("meter", { name: "Memory used" }).first().getAttribute("aria-valuenow"), "92");
  await choose(page, "Plans");
  await page.getByText("360 W").waitFor();
  await page.getByText("The demand of 2 containers is not measured yet").waitFor();
  assert.deepEqual(await accessibilityFaults(page), []);
  await screenshots(page, "savings");
  await page.unrouteAll({ behavior: "wait" });
});

browserTest("a failure names its action, and does not outlast the page", async (page, expectErrors) => {
  expectErrors(/status of 409 PUT .*\/state$/);
  await page.route("**/v1/hosts/*/state", (route) => route.fulfill({ status: 409, json: { message: "it is busy" } }));
  await page.clock.install();
  await logIn(page);
  await visit(page, "#/hosts");
  await button(page, "Cordon host2").click();
  const failure = page.getByRole("alert").filter({ hasText: /Failed to cordon host2.*it is busy/ });
  await failure.waitFor();
  await screenshot(page, "a failure");
  await page.clock.fastForward(10_000);
  assert.deepEqual(await accessibilityFaults(page), []);
  assert.ok(await failure.isVisible(), "the failure has disappeared unread");
  await visit(page, `#/containers/${web.id}`);
  await failure.waitFor({ state: "hidden" });
});

browserTest("the preflight check applies the downtime limit, and is no event", async (page) => {
  await logIn(page);
  await visit(page, `#/containers/${web.id}`);
  await button(page, "Migrate").click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("The container can migrate").waitFor();
  await Promise.all([
    page.waitForResponse((response) => response.request().postDataJSON()?.max_downtime_ms === 1),
    dialog.getByLabel("Downtime limit").fill("1"),
  ]);
  assert.doesNotMatch(JSON.stringify(await vz("events")), /check_only|dry_run/);
});

browserTest("the dialog that restores a snapshot names the volumes that lose their changes", async (page) => {
  await logIn(page);
  await visit(page, `#/containers/${web.id}/snapshots`);
  const warning = page.getByRole("dialog").getByText("data on /srv");
  await button(page, "Create snapshot").click();
  await submit(page, "Create", { Name: "first" });
  await button(page, "Restore first").click();
  await warning.waitFor();
  await screenshot(page, "dialog restore");
});

browserTest("a change by the command line arrives through the event stream", async (page) => {
  await page.addInitScript(() => {
    const { setTimeout } = window; // without its long timers, the page cannot poll
    window.setTimeout = (callback, ms) => (ms > 2500 ? 0 : setTimeout(callback, ms));
  });
  await logIn(page);
  await visit(page, "#/containers");
  await run("fresh");
  await row(page, "fresh").getByText("running").waitFor();
  await vz("stop", "--force", "fresh");
  await row(page, "fresh").getByText("stopped").waitFor();
  await vz("destroy", "--yes", "--now", "fresh");
  await row(page, "fresh").waitFor({ state: "hidden" });
});

longBrowserTest(
  "a container is backed up, restored in place, and its backup is deleted",
  async (page, expectErrors) => {
    expectErrors(changing);
    await vz("snapshot", "create", "web", "omitted"); // another test may have made one, which changes the result
    await logIn(page);
    await choose(page, "Backups");
    await button(page, "Add target").click();
    await page.getByLabel("Name", { exact: true }).fill("nas");
    await page.getByLabel("URL", { exact: true }).fill(process.env.BACKUP_DIR);
    await button(page, "Add").click();
    const added = page.getByRole("dialog", { name: "Added target nas" });
    await added.getByText("shown only once").waitFor();
    const password = await added.locator("code").innerText();
    assert.ok(password.length >= 20, password);
    await screenshot(page, "backup password");
    await button(added, "Close").click();
    await button(page, "Add schedule").click();
    const later = new Date(Date.now() + 12 * 3_600_000).toISOString().slice(11, 16);
    await submit(page, "Add", { Name: "nightly", Labels: "backup=yes", "Time in UTC": later });
    await page.getByRole("row").filter({ hasText: "nightly" }).getByText("7 daily, 4 weekly").waitFor();

    await visit(page, `#/containers/${web.id}/backups`);
    await button(page, "Back up now").click();
    await button(page.getByRole("dialog"), "Back up").click({ trial: true });
    assert.deepEqual(await accessibilityFaults(page), []);
    await button(page.getByRole("dialog"), "Back up").click();
    await page.getByRole("dialog").getByText("Backed up web to nas.").waitFor();
    await page.getByRole("dialog").getByText("its snapshots are not included").waitFor();
    await button(page, "Close").click();
    const id = (await vz("show", "web")).backup.id.slice(0, 8);
    await button(page, `Restore backup ${id}`).waitFor();
    await screenshot(page, "backups of a container");

    await button(page, `Restore backup ${id}`).click();
    assert.ok(await button(page, "Restore").isDisabled(), "a restore could replace web without consent");
    await page.getByLabel("Replace the existing web").check();
    assert.deepEqual(await accessibilityFaults(page), []);
    await screenshot(page, "backup restore");
    await button(page, "Replace").click();
    await page.waitForURL((url) => !url.hash.includes(`/${web.id}/`));
    Object.assign(web, await vz("show", "web"));
    assert.ok(page.url().endsWith(`#/containers/${web.id}/backups`), page.url());
    await page.reload(); // closes any dialog with notes
    await choose(page, "Backups");
    await screenshot(page, "backups");

    await button(page, "Verify nas").click();
    await submit(page, "Verify");
    await notified(page, /Verified 1 backup in nas/);
    await button(page, `Delete backup ${id}`).click();
    await submit(page, "Delete backup");
    await page.getByText("No backups").waitFor();
  },
);

browserTest("the usage page shows the records of a month and of one project", async (page) => {
  await logIn(page);
  await choose(page, "Usage");
  const containers = page.getByRole("table", { name: "Usage of containers" });
  await containers.getByText(database).waitFor();
  assert.equal(await page.getByLabel("Month", { exact: true }).inputValue(), (await vz("usage")).month);
  await page.getByLabel("Figure").selectOption("Disk GiB-h");
  await page.getByRole("group", { name: "Disk GiB-h by month" }).getByRole("button", { pressed: true }).waitFor();
  assert.deepEqual(await accessibilityFaults(page), []);
  await screenshot(page, "usage");
  await page.getByLabel("Project", { exact: true }).selectOption("acme");
  await containers.getByText(database).waitFor({ state: "hidden" });
  await containers.getByText("shop").waitFor();
});

browserTest("a notification target is added, tested and deleted", async (page, expectErrors) => {
  expectErrors(/status of 500 .*\/test$/);
  await logIn(page);
  await choose(page, "Notifications");
  await button(page, "Add target").click();
  await submit(page, "Add", {
    Name: "ops",
    "SMTP server": "127.0.0.1:1",
    From: "vz@example",
    To: "a@example, b@example",
  });
  await page.getByRole("row").getByText("mail to a@example, b@example").waitFor();
  await button(page, "Add target").click();
  await submit(page, "Add", { Name: "chat", Kind: "webhook", URL: "http://127.0.0.1:1/secret", Headers: "A: secret" });
  await button(page, "Test chat").click();
  await notified(page, /Failed to test chat.*connection refused/);
  assert.doesNotMatch(await page.locator("body").innerText(), /secret/);
  await screenshot(page, "notifications");
  for (const name of ["ops", "chat"]) {
    await button(page, `Delete target ${name}`).click();
    await submit(page, "Delete target");
  }
  await page.getByText("No notification targets").waitFor();
});

/** Follows the links of the dashboard, and calls `inspect` for one page of each kind. Returns their addresses. */
async function crawl(page, inspect) {
  // Pages of one kind differ only in the object that they show.
  const kindOf = (hash) =>
    hash
      .replace(/\?.*/, "")
      .replace(/^(#\/\w+\/)(?!drain|rebalance|consolidate)[^/]+/, "$1ID")
      .replace(/\/$/, "");
  const found = new Map([["#", "#/"]]);
  for (const [kind, hash] of found) {
    await visit(page, hash);
    await eventually(async () =>
      assert.deepEqual(await page.getByRole("alert").allInnerTexts(), [], `${hash} shows an error`),
    );
    for (const href of await page.getByRole("link").evaluateAll((all) => all.map((a) => a.getAttribute("href")))) {
      if (href.startsWith("#/") && !found.has(kindOf(href))) found.set(kindOf(href), href);
    }
    await inspect(kind);
  }
  return [...found.keys()];
}

/** The buttons that change something, or that need a role above viewer. */
const changes = /^(Create|Edit|Delete|Destroy|Start|Stop|Restart|Resize|Restore|Attach|Upload|Back up|Open a terminal)/;

for (const role of roles) {
  browserTest(`a project's ${role} sees only that project, and only what the role can use`, async (page) => {
    await logIn(page, "--user", `acme-${role}`);
    await page.getByRole("banner").getByText(`${role} in acme`).waitFor();
    await link(page, "shop").first().waitFor();
    const kinds = await crawl(page, async (kind) => {
      const text = await page.locator("body").innerText();
      assert.doesNotMatch(text, /database-with|tier=front|\bvic\b|not have access|Ask an administrator/, kind);
      const forbidden = [
        /^(Migrate|Build|Add|Protect|Verify|Create (project|network))|^Edit (Placement|Migration|rules)/,
      ];
      if (role !== "admin") forbidden.push(/^Upload/);
      if (role === "viewer") forbidden.push(changes);
      for (const name of forbidden) {
        assert.deepEqual(
          await page
            .getByRole("main")
            .locator(":not(th) > button")
            .and(page.getByRole("button", { name }))
            .allInnerTexts(),
          [],
          kind,
        );
      }
      await screenshot(page, `${role} ${kind}`);
    });
    assert.equal(kinds.includes("#/containers/ID/terminal"), role !== "viewer");
    assert.equal(kinds.includes("#/backups"), (await vz("backup", "target", "ls")).length > 0);
    assert.doesNotMatch(kinds.join(" "), /#\/(hosts|plans|users|ha|notifications)\b/);
    await visit(page, "#/users");
    await page.getByText("You do not have access").waitFor();
  });
}

browserTest("the role user is offered only what the API accepts", async (page) => {
  await vz("user", "create", "acme-user", "--role", "user", "--project", "acme");
  const { id } = await vz("show", "acme/shop");
  await logIn(page, "--user", "acme-user");
  await visit(page, `#/containers/${id}/snapshots`);
  await button(page, "Create snapshot").waitFor();
  await button(page, "Restart").waitFor();
  await tab(page, "Terminal").waitFor();
  const refused = page.getByRole("button", { name: /^(Create container|Destroy|Resize|Migrate|Edit)/ });
  assert.deepEqual(await refused.allInnerTexts(), []);
  await choose(page, "Containers");
  await button(page, "Stop shop").waitFor();
  assert.deepEqual(await refused.allInnerTexts(), []);
});

browserTest("a customer is offered no change of a disabled container", async (page) => {
  const { id } = await vz("create", "acme/abused", "--template", "busybox", "--ram", "64M");
  await vz("set", "acme/abused", "--disabled");
  await logIn(page, "--user", "acme-admin");
  await visit(page, `#/containers/${id}/settings`);
  await page.getByText("Disabled", { exact: true }).waitFor();
  assert.deepEqual(await page.getByRole("main").getByRole("button").allInnerTexts(), []);
});

longBrowserTest("every page is accessible in both themes, and fits a phone", async (page) => {
  await vz("set", database, "--ha");
  await logIn(page);
  const faults = [];
  const kinds = await crawl(page, async (kind) => {
    const report = (what, list) => faults.push(...list.map((fault) => `${kind} (${what}): ${fault}`));
    const audit = async (theme, rules) => report(theme, await accessibilityFaults(page, rules));
    await audit("light");
    await screenshot(page, `light ${kind}`);
    await button(page, "Dark").click();
    await settled(page);
    await audit("dark", ["color-contrast", "link-in-text-block"]);
    await screenshot(page, `dark ${kind}`);
    await button(page, "Light").click();
    await page.setViewportSize(phone);
    // Charts and the terminal follow the new width some frames later.
    const fits = async () =>
      assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), phone.width, kind);
    await eventually(fits);
    await screenshot(page, `phone ${kind}`);
    await page.setViewportSize(desktop);
  });
  assert.deepEqual(faults, []);
  console.log(`Checked ${kinds.join(" ")}`);
  assert.ok(kinds.length >= 18, "the crawl has missed pages");

  await page.setViewportSize(phone);
  await button(page, "Menu").click();
  assert.deepEqual(await accessibilityFaults(page), []);
  await choose(page, "Containers");
  await link(page, "web").click();
  await heading(page, "web").waitFor();
});

browserTest("the keyboard alone resizes a container", async (page) => {
  const focused = (target) => target.evaluate((element) => element === document.activeElement);
  const tabTo = async (target) => {
    await target.waitFor();
    for (let presses = 0; !(await focused(target)); presses++) {
      assert.ok(presses < 60, `Tab does not reach ${target}`);
      await page.keyboard.press("Tab");
    }
    const ring = await target.evaluate((e) => `${getComputedStyle(e).outlineStyle} ${getComputedStyle(e).boxShadow}`);
    assert.notEqual(ring, "none none", `the focus on ${target} is invisible`);
  };
  const activate = (target) => tabTo(target).then(() => page.keyboard.press("Enter"));
  await logIn(page);
  await activate(link(menu(page), "Containers"));
  await tabTo(page.getByRole("searchbox", { name: "Search containers" }));
  await page.keyboard.type("tier=front");
  await link(page, "shop").waitFor({ state: "hidden" });
  await activate(link(page, "web"));
  await activate(button(page, "Destroy"));
  await page.getByRole("dialog").waitFor();
  await page.keyboard.press("Escape");
  await page.getByRole("dialog").waitFor({ state: "hidden" });
  assert.ok(await focused(button(page, "Destroy")), "the focus has not returned from the dialog");

  await activate(button(page, "Resize"));
  await tabTo(page.getByRole("dialog").getByLabel("Memory"));
  await page.keyboard.type("96M\n");
  await notified(page, /Resized web/);
  assert.equal((await vz("show", "web")).ram, 96 << 20);

  await activate(tab(page, "Terminal"));
  const input = page.getByRole("region", { name: "Terminal" }).getByRole("textbox");
  await eventually(async () => assert.ok(await focused(input)));
  await page.keyboard.press("Shift+Tab");
  assert.ok(!(await focused(input)), "the terminal traps the focus");
});

browserTest("a list of 1,000 containers keeps the document small", async (page) => {
  const containers = Array.from({ length: 1000 }, (_, n) => ({ ...web, id: 1000 + n, name: `many${n}` }));
  const status = { ...(await vz("status")), containers };
  await page.route("**/v1/status", (route) => route.fulfill({ json: status }));
  const assertSmall = async () => {
    const elements = await page.evaluate(() => document.querySelectorAll("*").length);
    assert.ok(elements < 2000, `${page.url()} has ${elements} elements`);
  };
  await logIn(page);
  await settled(page);
  await assertSmall();
  await visit(page, "#/containers");
  await page.getByText("1,000 containers").waitFor();
  await link(page, "many0").waitFor();
  await assertSmall();
  await page.keyboard.press("End");
  await link(page, "many999").waitFor();
  await assertSmall();
  await page.getByRole("searchbox").fill("many512");
  await link(page, "many512").waitFor();
  assert.equal(await page.getByRole("row").count(), 2);
});

browserTest("the page says when it is loading, has failed or is disconnected", async (page, expectErrors) => {
  expectErrors(/status of 500 |net::ERR_FAILED/);
  await logIn(page);
  const request = new Promise((resolve) => page.route("**/v1/templates", resolve, { times: 1 }));
  await choose(page, "Templates");
  await page.getByRole("status").getByText("Loading").waitFor();
  const fail = (route) => route.fulfill({ status: 500, json: { code: "failed", message: "the disk is broken" } });
  await page.route("**/v1/templates", fail);
  await fail(await request);
  await page.getByRole("alert").getByText("the disk is broken").waitFor();
  await page.unrouteAll();
  const unanswered = new Promise((resolve) => page.route("**/v1/status", resolve, { times: 1 }));
  await vz("set", "web", "--label", "touched=yes"); // an event refreshes the page
  await page.getByText("This host is not answering.").waitFor();
  await page.route("**/v1/status", (route) => route.abort());
  await (await unanswered).abort();
  await page.getByText("Disconnected.").waitFor();
  await page.getByText("busybox").first().waitFor();
});
