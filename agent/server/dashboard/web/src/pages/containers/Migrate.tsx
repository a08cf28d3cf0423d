import { useEffect, useState } from "preact/hooks";
import {
  api,
  path,
  useStatus,
  waitFor,
  type Blocker,
  type Container,
  type Operation,
  type PreflightResult,
} from "../../api";
import { bytes, duration, sentence } from "../../format";
import {
  Checkbox,
  ErrorNotice,
  FormDialog,
  Notice,
  SelectField,
  TextField,
  toast,
  toastError,
  useForm,
  useSettled,
} from "../../kit";
import { isRunning } from "./state";

const modes = {
  live: "Processes and connections continue. The container is frozen briefly.",
  "post-copy": "Live, and resumes before all memory has arrived. If a host fails meanwhile, it restarts from disk.",
  "near-live": "Copies the files while the container runs, and then restarts it on the target.",
  offline: "Stops the container, copies the files, and starts it on the target.",
};
type Mode = keyof typeof modes;

export function Blockers({ blockers }: { blockers: Blocker[] }) {
  return (
    <ul class="blockers">
      {blockers.map(({ process, unit, what, remedy }) => (
        <li>
          {process && <code>{unit ? `${process} (${unit})` : process}: </code>}
          {what}. {sentence(remedy)}.
        </li>
      ))}
    </ul>
  );
}

interface Check {
  result?: PreflightResult;
  error?: unknown;
}

/** Runs the preflight check whenever the request changes. It is no query, because the check is costly. */
function usePreflight(id: number, request: object): Check {
  const [check, setCheck] = useState<Check & { key?: string }>({});
  const key = JSON.stringify({ ...request, check_only: true });
  const settled = useSettled(key);
  useEffect(() => {
    let current = true;
    api.post<PreflightResult>(path`/v1/containers/${id}/migrate`, JSON.parse(settled)).then(
      (result) => current && setCheck({ key: settled, result }),
      (error) => current && setCheck({ key: settled, error }),
    );
    return () => void (current = false);
  }, [id, settled]);
  const { result, error } = check;
  return check.key === key ? { result, error } : {};
}

function Preflight({ result, error }: Check) {
  if (error) return <ErrorNotice error={error} />;
  if (!result) return <Notice tone="neutral">Running the preflight check…</Notice>;
  if (!result.ok) {
    return (
      <Notice tone="warn">
        <strong>The container cannot migrate live.</strong> Remove these blockers, or choose near-live.
        <Blockers blockers={result.blockers ?? []} />
      </Notice>
    );
  }
  return (
    <Notice tone="good">
      The container can migrate to <strong>{result.to}</strong>.
      {!!result.ram && ` It uses ${bytes(result.ram)} of memory.`}
    </Notice>
  );
}

export function MigrateDialog({ container }: { container: Container }) {
  const { id, name } = container;
  const running = isRunning(container);
  const [values, bind] = useForm({ to: "", mode: "live" as Mode, limit: "", force: false });
  const live = running && (values.mode === "live" || values.mode === "post-copy");
  const limit = (live && Math.ceil(Number(values.limit))) || 0;
  const request = { to: values.to, mode: running ? values.mode : undefined, max_downtime_ms: limit };
  const check = usePreflight(id, request);
  const blockers = check.result?.blockers ?? [];
  const onlySessions = blockers.some((b) => b.session) && blockers.every((b) => b.session || b.failed);
  const mayRetry = blockers.length > 0 && blockers.every((b) => b.failed);
  const force = onlySessions && values.force;

  const targets = (useStatus().data?.hosts ?? [])
    .filter((host) => host.name !== container.host && !host.witness)
    .map(({ name, alive, healthy, state }) => {
      const problem = !alive ? "down" : !healthy ? "unhealthy" : state !== "active" && state;
      return { value: name, label: problem ? `${name} (${problem})` : name, disabled: !!problem };
    });

  const migrate = async () => {
    const to = values.to || check.result?.to; // the host that the dialog has named
    const operation = await api.post<Operation>(path`/v1/containers/${id}/migrate`, { ...request, to, force });
    waitFor(operation).then(
      ({ to, result }) => {
        toast(`Migrated ${name} to ${to}${running ? ` with ${duration(result?.downtime_ms)} of downtime` : ""}.`);
      },
      (error) => toastError(`Migrate ${name} to ${operation.to}`, error),
    );
  };
  return (
    <FormDialog
      title={`Migrate ${name}`}
      action="Migrate"
      disabled={!check.result?.ok && !force && !mayRetry}
      onSubmit={migrate}
    >
      <SelectField
        label="Target host"
        hint={`It is on ${container.host} now.`}
        options={[{ value: "", label: "automatic" }, ...targets]}
        {...bind("to")}
      />
      {running && (
        <SelectField<Mode>
          label="Mode"
          hint={modes[values.mode]}
          options={Object.keys(modes) as Mode[]}
          {...bind("mode")}
        />
      )}
      {live && (
        <TextField
          label="Downtime limit in milliseconds"
          hint="The migration is refused or aborted if it needs longer."
          placeholder={container.max_downtime ?? "no limit"}
          numeric
          {...bind("limit")}
        />
      )}
      <Preflight {...check} />
      {onlySessions && <Checkbox label="End the sessions that block the migration" {...bind("force")} />}
    </FormDialog>
  );
}
