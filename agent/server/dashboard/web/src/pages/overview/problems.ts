import type { Container, Host, Operation, Shortage, Status } from "../../api";
import { count, sentence } from "../../format";
import { href } from "../../router";

/** Something that needs attention. `subject` and `text` form one sentence. */
export interface Problem {
  tone: "bad" | "warn" | "info";
  subject: string;
  text: string;
  link?: string;
}

type Finding = [Problem["tone"], string] | false | undefined;

const because = (text: string, detail?: string) => (detail ? `${text}: ${detail}` : text);

/** Reports whether a host is off on purpose. */
export const isParked = ({ state }: Host) => ["parking", "parked", "waking"].includes(state);

/** Completes a sentence that begins with the name of a host. */
export const describeShortage = ({ resource, detail, remedy }: Shortage) =>
  `is short of ${resource}: ${detail}. ${sentence(remedy)}`;

function ofHost(host: Host): Finding[] {
  if (host.state === "waking" && host.detail?.startsWith("failed to wake")) return [["bad", host.detail]];
  if (isParked(host)) return [];
  if (!host.alive)
    return [["bad", host.containers ? `is down, with ${count(host.containers, "container")}` : "is down"]];
  return [
    !host.healthy && ["bad", because("is unhealthy", host.unhealthy)],
    !!host.network_fault && ["bad", because("has a network fault", host.network_fault.reason)],
    ...(host.storage ?? []).flatMap(({ name, fault, warning }): Finding[] => [
      !!fault && ["bad", because(`cannot use storage pool ${name}`, fault)],
      !!warning && ["warn", because(`has a warning for storage pool ${name}`, warning)],
    ]),
    ...(host.shortages ?? []).map((shortage): Finding => ["warn", describeShortage(shortage)]),
    host.state === "cordoned" && ["info", "is cordoned and gets no new containers"],
    !!host.orphans && ["warn", `has ${count(host.orphans, "orphan")}; see 'vzcluster orphan ls'`],
  ];
}

function ofContainer(c: Container, seesHosts: boolean): Finding[] {
  const { state, detail, ha, network_fault, backup } = c;
  const dhcp = c.dhcp_leases?.find((lease) => lease.error);
  const needsStandby = !!ha?.rpo_ms && (state === "running" || state === "sleeping");
  return [
    state === "failed" && ["bad", because("has failed", detail)],
    state === "fenced" && ["bad", "is fenced, because its lease has expired"],
    !!ha?.failover?.blocked && ["bad", because("waits for its host", ha.failover.blocked)],
    !!network_fault && ["bad", because("has a network fault", network_fault)],
    !!dhcp && [dhcp.address ? "warn" : "bad", because(`has no new DHCP lease for ${dhcp.nic}`, dhcp.error)],
    state === "pending" && ["warn", because("is waiting", detail)],
    state === "unknown" && !seesHosts && ["bad", "is on a host that does not answer"],
    !!backup?.error && ["warn", because("was not backed up", backup.error)],
    needsStandby && !ha.ready && ["warn", because("has no standby that could take over", ha.error)],
    needsStandby && ha.ready && ha.lagging && ["warn", because("has a standby that lags behind its RPO", ha.error)],
  ];
}

function ofPlan({ status, error }: Operation): Finding[] {
  return [
    status === "proposed" && ["info", "is waiting for approval"],
    status === "paused" && ["warn", because("is paused", error)],
  ];
}

/** Lists what needs attention, the most serious first. */
export function problemsOf(status: Status): Problem[] {
  const about = (subject: string, link: string | undefined, findings: Finding[]) =>
    findings.flatMap((finding) => (finding ? [{ tone: finding[0], subject, text: finding[1], link }] : []));
  const problems = [
    ...about("The cluster", undefined, [!status.quorum && ["bad", because("has no quorum", status.problem)]]),
    ...about("The cluster", status.project ? undefined : href("hosts"), [
      !!status.upgrade && ["warn", `is partly upgraded: ${status.upgrade}`],
    ]),
    ...(status.near_limits ?? []).flatMap((text) =>
      about("The cluster", undefined, [["warn", `is close to a limit: ${text}`]]),
    ),
    ...(status.full ?? []).flatMap((name) => about(name, href("hosts", name), [["bad", "has a full disk"]])),
    ...(status.hosts ?? []).flatMap((host) => about(host.name, href("hosts", host.name), ofHost(host))),
    ...(status.containers ?? []).flatMap((c) =>
      about(c.name, href("containers", c.id), ofContainer(c, !status.project)),
    ),
    ...(status.operations ?? []).flatMap((op) => about(`The ${op.kind} plan`, href("plans", op.id), ofPlan(op))),
  ];
  const rank = ({ tone }: Problem) => ["bad", "warn", "info"].indexOf(tone);
  return problems.sort((a, b) => rank(a) - rank(b));
}
