// Storage pools. Nothing here is shown while the cluster has only the storage pool local.
import { path, useQuery, type StoragePool } from "../../api";
import { bytes } from "../../format";
import { Badge, Meter, Panel, SelectField, Table } from "../../kit";
import { HostLink } from "../hosts/shared";

/** Returns the storage pools, or none if there is only local. The users of a project get those that it may use. */
export function useStoragePools(project?: string) {
  const address = project ? path`/v1/storage-pools?project=${project}` : "/v1/storage-pools";
  const pools = useQuery<StoragePool[]>(address).data ?? [];
  return pools.some(({ name }) => name !== "local") ? pools : [];
}

interface FieldProps {
  project: string;
  value: string;
  onChange: (value: string) => void;
}

export function StorageField({ project, ...bound }: FieldProps) {
  const pools = useStoragePools(project);
  if (pools.length === 0) return null;
  const usual = { value: "", label: `${pools.find((p) => p.default)?.name} (default)` };
  const others = pools.filter((p) => !p.default).map(({ name }) => name);
  return <SelectField label="Storage pool" options={[usual, ...others]} {...bound} />;
}

/** Shows each storage pool on each of its hosts. */
export function StoragePanel() {
  const rows = useStoragePools().flatMap((pool) => (pool.hosts ?? []).map((host) => ({ pool, ...host })));
  if (rows.length === 0) return null;
  return (
    <Panel title="Storage pools" flush>
      <Table
        label="Storage pools"
        rows={rows}
        rowKey={({ pool, host }) => `${pool.name}/${host}`}
        stacked
        columns={[
          { title: "Name", cell: ({ pool }) => pool.name },
          { title: "Host", cell: ({ host }) => <HostLink name={host} /> },
          {
            title: "Source",
            hide: "tablet",
            cell: ({ pool }) => (
              <>
                <code>{pool.source ?? "the data directory"}</code>
                {pool.shared && " (shared)"}
              </>
            ),
          },
          {
            title: "Reserved",
            cell: ({ reserved, capacity }) => (
              <Meter
                compact
                label="Reserved"
                value={reserved}
                max={capacity}
                text={`${bytes(reserved)} of ${bytes(capacity)}`}
              />
            ),
          },
          { title: "Free", cell: ({ available, fault }) => bytes(fault ? 0 : available) },
          {
            title: "State",
            wrap: true,
            cell: ({ alive, fault, warning }) =>
              !alive ? (
                <Badge tone="bad">host is down</Badge>
              ) : (
                <>
                  <Badge tone={fault ? "bad" : warning ? "warn" : "good"}>
                    {fault ? "fault" : warning ? "warning" : "ok"}
                  </Badge>{" "}
                  {fault ?? warning}
                </>
              ),
          },
        ]}
      />
    </Panel>
  );
}
