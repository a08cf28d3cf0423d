import assert from "node:assert/strict";
import { test } from "node:test";
import { nic, port, rule, volume } from "./rows";

test("a row that nobody has edited gives the agent's text again", () => {
  for (const [syntax, ...lines] of [
    [rule, "allow tcp/22", "deny out udp/5000-5010 10.0.0.0/8", "allow icmp", "deny out all 2001:db8::/32"],
    [port, "8080:80", "53:5353/udp"],
    [nic, "eth1,network=inner,ip=none", "eth2,network=a,mac=02:00:00:00:00:01,ip=10.9.0.2,ip=fd00::2"],
    [volume, "data:/srv", "data:/my files:ro"],
  ]) {
    for (const line of lines) assert.equal(syntax.format(syntax.parse(line)), line);
  }
});

test("a row completes what its user has left out", () => {
  assert.equal(rule.format({ action: "deny", protocol: "icmp", ports: "22", peer: "::1" }), "deny icmp ::1/128");
  assert.equal(port.format({ host: "443" }), "443:443");
  assert.equal(nic.format({ name: "eth1", network: "inner" }), "eth1,network=inner,ip=auto");
});
