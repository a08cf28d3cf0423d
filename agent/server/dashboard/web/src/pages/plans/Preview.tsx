import { Check, Lock, LogOut, RefreshCw } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import { api, path, useAccess, useStatus, type Operation } from "../../api";
import { count } from "../../format";
import { Badge, Button, Checkbox, Empty, ErrorState, Loaded, Loading, Notice, Page, Panel } from "../../kit";
import { SelectField, toast, useForm } from "../../kit";
import { href, navigate, useParam } from "../../router";
import { samePlan } from "./model";
import { act, confirmLosses, isPlan, kinds, plansLink, Reason, titleOf, withSteps, type Kind } from "./operations";
import { PlanView } from "./PlanView";
import { SavingsPanel } from "./Savings";

/** Computes a plan without running it. Unlike a query, it does not change while the user reads it. */
function useDryRun(address: string | null, options: object) {
  const [attempt, setAttempt] = useState(0);
  const [result, setResult] = useState<{ key: string; plan?: Operation; error?: unknown }>();
  const key = JSON.stringify([address, options, attempt]);
  useEffect(() => {
    if (!address) return;
    let wanted = true;
    api.post<Operation>(address, { ...options, dry_run: true }).then(
      (plan) => wanted && setResult({ key, plan }),
      (error) => wanted && setResult({ key, error }),
    );
    return () => void (wanted = false);
  }, [key]);
  return { ...(result?.key === key ? result : undefined), refresh: () => setAttempt((n) => n + 1) };
}

const numbered = (values: number[], label: (n: number) => string) =>
  values.map((n) => ({ value: String(n), label: label(n) }));

export function Preview({ kind }: { kind: Kind }) {
  const { operate } = useAccess();
  const status = useStatus();
  const [host, setHost] = useParam("host");
  const [form, bind] = useForm({ parallel: "2", imbalance: "10", max: "0", offline: false });
  const options = {
    parallel: Number(form.parallel),
    offline: form.offline,
    imbalance: kind === "rebalance" ? Number(form.imbalance) : undefined,
    max: kind === "consolidate" ? Number(form.max) : undefined,
  };
  const address = kind !== "drain" ? `/v1/${kind}` : host ? path`/v1/hosts/${host}/drain` : null;
  const { plan, error, refresh } = useDryRun(operate ? address : null, options);
  const frame = { title: kind === "drain" && host ? `Drain ${host}` : kinds[kind].title, parent: plansLink };
  if (!operate) {
    return (
      <Page {...frame}>
        <Empty icon={Lock} title="Only operators and administrators can preview a plan" />
      </Page>
    );
  }

  const hosts = status.data?.hosts?.filter((h) => !h.witness) ?? [];
  const partial = kind === "drain" && !!plan?.kept?.length;
  const empty = !plan?.steps?.length && !plan?.standbys?.length;
  const concurrent = (op: Operation) => kind === "drain" && op.kind === "drain" && op.host !== host;
  const other = status.data?.operations?.find((op) => isPlan(op) && op.status !== "proposed" && !concurrent(op));

  // The leader computes the plan again when it saves it, and a saved plan no longer changes. Comparing the two before
  // the approval ensures that only the plan on the screen starts.
  const submit = async (start: boolean) => {
    const saved = await api.post<Operation>(address!, { ...options, partial, save: true }).catch((error) => {
      refresh();
      throw error;
    });
    if (!saved.id) {
      toast("The cluster has changed, and nothing is left to migrate.");
      return refresh();
    }
    const same = samePlan(withSteps(plan!), withSteps(saved));
    if (same && start) await act(saved, "approve").finally(() => navigate(href("plans", saved.id)));
    else navigate(href("plans", saved.id) + (same ? "" : "?changed=1"));
  };

  return (
    <Page
      {...frame}
      badge={<Badge tone="info">preview</Badge>}
      description={kinds[kind].text}
      actions={
        <>
          <Button icon={RefreshCw} label="Compute the plan again" disabled={!address} onClick={refresh} />
          <Button task={`Save the plan “${frame.title}”`} disabled={empty} onClick={() => submit(false)}>
            Save for later
          </Button>
          <Button
            kind="primary"
            icon={Check}
            task={`Start the plan “${frame.title}”`}
            disabled={empty || !!other}
            onClick={() => confirmLosses(plan!, () => submit(true))}
          >
            {partial ? "Approve partial drain" : "Approve and start"}
          </Button>
        </>
      }
    >
      <Panel>
        <div class="plan-options">
          {kind === "drain" && (
            <SelectField
              label="Host"
              value={host}
              onChange={setHost}
              options={[
                { value: "", label: "Choose a host", disabled: true },
                ...hosts.map((h) => ({ value: h.name, label: `${h.name} (${count(h.containers, "container")})` })),
              ]}
            />
          )}
          {kind === "rebalance" && (
            <SelectField
              label="Hosts may differ by"
              options={numbered([1, 5, 10, 20, 30], (n) => count(n, "percentage point"))}
              {...bind("imbalance")}
            />
          )}
          {kind === "consolidate" && (
            <SelectField
              label="Hosts to free"
              options={numbered([...Array(hosts.length || 1).keys()], (n) =>
                n ? `At most ${n}` : "As many as possible",
              )}
              {...bind("max")}
            />
          )}
          <SelectField label="Concurrent migrations" options={["1", "2", "4", "8", "16"]} {...bind("parallel")} />
          <Checkbox label="Restart containers that cannot migrate live" {...bind("offline")} />
        </div>
      </Panel>
      {other && (
        <Notice tone="warn">
          This plan cannot start until <a href={href("plans", other.id)}>{titleOf(other)}</a> has ended.
        </Notice>
      )}
      {!address ? (
        <Empty icon={LogOut} title="Choose the host to drain">
          Nothing moves until you approve the plan.
        </Empty>
      ) : error ? (
        <ErrorState error={error} retry={refresh} />
      ) : !plan ? (
        <Loading text="Computing the plan…" />
      ) : (
        <Loaded query={status}>
          {(cluster) => (
            <>
              <Notice tone={partial ? "warn" : empty ? "neutral" : "info"}>
                {partial ? (
                  <strong>{host} cannot be emptied, because some containers must stay.</strong>
                ) : (
                  <>
                    {empty && <strong>Nothing to migrate. </strong>}
                    <Reason text={plan.why} />
                  </>
                )}
                {kind === "drain" &&
                  !empty &&
                  ` Approving cordons ${host}. If a migration becomes impossible, the drain chooses another target.`}
              </Notice>
              <PlanView plan={plan} cluster={cluster} />
            </>
          )}
        </Loaded>
      )}
      {kind === "consolidate" && <SavingsPanel />}
    </Page>
  );
}
