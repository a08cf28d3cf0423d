import { Box, Play, SearchX, ShieldCheck, Power, SquareTerminal, Trash2 } from "lucide-preact";
import { useMemo, useState } from "preact/hooks";
import { useAccess, useStatus, type Container } from "../../api";
import { bytes, count, none, percent } from "../../format";
import {
  Button,
  Empty,
  Labels,
  Loaded,
  Meter,
  openDialog,
  Page,
  Panel,
  SearchField,
  SelectField,
  State,
  Table,
  type Column,
} from "../../kit";
import { href, navigate, useParam } from "../../router";
import { start, StopDialog, TrashDialog } from "./actions";
import { BulkActions } from "./Bulk";
import { CreateButton } from "./Create";
import { addressesOf, canStart, canStop, isUp, portsOf, rightsOn } from "./state";
import { useCurrentUse, type Use } from "./Usage";

export function List() {
  const { operate } = useAccess();
  const status = useStatus();
  const actions = (
    <>
      <Button icon={Trash2} onClick={() => openDialog(<TrashDialog canRestore={operate} />)}>
        Trash
      </Button>
      <CreateButton />
    </>
  );
  return (
    <Page title="Containers" actions={actions}>
      <Loaded query={status}>
        {({ containers }) =>
          containers?.length ? (
            <Filtered containers={containers} />
          ) : (
            <Panel>
              <NoContainers />
            </Panel>
          )
        }
      </Loaded>
    </Page>
  );
}

export function NoContainers() {
  return (
    <Empty icon={Box} title="No containers yet">
      A container is a complete Linux system.{" "}
      {useAccess().operate && (
        <>
          Create one here, or run <code>vzcluster run web</code>.
        </>
      )}
    </Empty>
  );
}

function searchText(c: Container): string {
  const labels = Object.entries(c.labels ?? {}).map(([key, value]) => `${key}=${value}`);
  const fields = [c.id, c.name, c.host, c.project, c.state, c.template, c.description];
  return [...fields, ...addressesOf(c), ...portsOf(c), ...labels].join(" ").toLowerCase();
}

/** A menu of the values that occur in one field of the containers. */
function useFilter(containers: Container[], field: "state" | "host" | "project", label: string) {
  const [value, onChange] = useParam(field);
  const values = [...new Set([value, ...containers.map((c) => c[field])])].filter(Boolean).sort();
  const options = [{ value: "", label: `All ${field}s` }, ...values];
  const menu = (value || values.length > 1) && <SelectField hideLabel {...{ label, options, value, onChange }} />;
  return { menu, matches: (c: Container) => !value || c[field] === value };
}

function Filtered({ containers }: { containers: Container[] }) {
  const [search, setSearch] = useParam("q");
  const filters = [
    useFilter(containers, "state", "State"),
    useFilter(containers, "host", "Host"),
    useFilter(containers, "project", "Project"),
  ];
  const texts = useMemo(() => containers.map(searchText), [containers]);
  const terms = search.toLowerCase().split(/\s+/);
  const rows = containers.filter(
    (c, index) => filters.every(({ matches }) => matches(c)) && terms.every((term) => texts[index].includes(term)),
  );
  const [ids, setIDs] = useState<ReadonlySet<number>>(new Set());
  const selected = rows.filter(({ id }) => ids.has(id)); // an action never applies to a row that a filter hides
  const total = count(containers.length, "container");
  const clear = <Button onClick={() => navigate(href("containers"), { replace: true })}>Clear the filters</Button>;
  return (
    <>
      <div class="row">
        <SearchField label="Search containers" value={search} onChange={setSearch} />
        {filters.map(({ menu }) => menu)}
        <span class="muted result-count" role="status">
          {rows.length === containers.length ? total : `${rows.length} of ${total}`}
        </span>
      </div>
      <Panel flush>
        {rows.length > 0 ? (
          <ContainerTable
            rows={rows}
            selection={{ ids, setIDs }}
            showProject={containers.some((c) => c.project !== containers[0].project)}
          />
        ) : (
          <Empty icon={SearchX} title="No container matches" action={clear}>
            The search covers names, IDs, addresses, ports, labels, templates and descriptions.
          </Empty>
        )}
      </Panel>
      {selected.length > 0 && <BulkActions selected={selected} />}
    </>
  );
}

function Name({ container: { id, name, description, ha } }: { container: Container }) {
  return (
    <span class="container-name">
      <a class="truncate" href={href("containers", id)} title={description || name}>
        {name}
      </a>
      {ha?.rpo_ms && <ShieldCheck role="img" aria-label="highly available" aria-hidden={false} />}
    </span>
  );
}

function RowActions({ container }: { container: Container }) {
  const { id, name } = container;
  const style = { kind: "quiet", small: true } as const;
  const stop = () => openDialog(<StopDialog container={container} />);
  const { use, enter } = rightsOn(container, useAccess());
  if (!use) return null;
  return (
    <div class="row">
      {enter && isUp(container) && (
        <Button
          {...style}
          icon={SquareTerminal}
          label={`Open a terminal in ${name}`}
          onClick={() => navigate(href("containers", id, "terminal"))}
        />
      )}
      {canStart(container) ? (
        <Button {...style} icon={Play} label={`Start ${name}`} onClick={() => start(container)} />
      ) : (
        <Button {...style} icon={Power} label={`Stop ${name}`} disabled={!canStop(container)} onClick={stop} />
      )}
    </div>
  );
}

interface Selection {
  ids: ReadonlySet<number>;
  setIDs: (ids: ReadonlySet<number>) => void;
}

function selectColumn(rows: Container[], { ids, setIDs }: Selection): Column<Container> {
  const box = (label: string, some: Container[]) => {
    const checked = some.every(({ id }) => ids.has(id));
    const toggle = () => {
      const next = new Set(ids);
      for (const { id } of some) next[checked ? "delete" : "add"](id);
      setIDs(next);
    };
    return <input type="checkbox" class="select" aria-label={label} checked={checked} onChange={toggle} />;
  };
  return {
    title: "Select",
    width: "40px",
    header: (
      <>
        <span class="visually-hidden">Select</span>
        {box("Select all", rows)}
      </>
    ),
    cell: (c) => box(`Select ${c.name}`, [c]),
  };
}

/** A value, and a bar for the share of its limit. */
function UseCell(props: { label: string; value?: number; limit?: number; format: (n: number) => string }) {
  const { label, value, limit = 0, format } = props;
  return (
    <div title={limit ? `The limit is ${format(limit)}` : "No limit"}>
      {value === undefined ? none : <Meter compact {...{ label, value }} max={limit} text={format(value)} />}
    </div>
  );
}

/** With `brief`, the table has only the columns that fit next to another panel. */
export function ContainerTable({
  rows,
  showProject,
  brief,
  selection,
}: {
  rows: Container[];
  showProject?: boolean;
  brief?: boolean;
  selection?: Selection;
}) {
  const { cluster, use: mayUse, operate } = useAccess();
  const address = (c: Container) => addressesOf(c)[0] ?? none;
  const useOf = useCurrentUse();
  const use = (
    title: string,
    key: keyof Use,
    limitOf: (c: Container) => number | undefined,
    format: (n: number) => string,
  ): Column<Container> => ({
    title,
    width: key === "cpu" ? "64px" : "90px",
    align: "right",
    hide: brief && key === "disk" ? "laptop" : "phone",
    descending: true,
    sort: (c) => useOf(c)[key] ?? -1,
    cell: (c) => <UseCell label={`${title} of ${c.name}`} value={useOf(c)[key]} limit={limitOf(c)} format={format} />,
  });
  const columns: (Column<Container> | false)[] = [
    operate && !!selection && selectColumn(rows, selection),
    { title: "Name", cell: (c) => <Name container={c} />, sort: (c) => c.name },
    { title: "State", width: "102px", cell: (c) => <State state={c.state} />, sort: (c) => c.state },
    !brief && {
      title: "ID",
      width: "58px",
      hide: "tablet",
      cell: (c) => <span class="muted">{c.id}</span>,
      sort: (c) => c.id,
    },
    !!showProject && {
      title: "Project",
      width: "74px",
      hide: "tablet",
      cell: (c) => c.project,
      sort: (c) => c.project,
    },
    cluster && { title: "Host", width: "7%", hide: "phone", cell: (c) => c.host || none, sort: (c) => c.host },
    {
      title: "Address",
      width: "120px",
      hide: "tablet",
      cell: (c) => <span title={addressesOf(c).join("\n")}>{address(c)}</span>,
      sort: address,
    },
    use(
      "CPU",
      "cpu",
      (c) => 1000 * (c.cpus ?? 0),
      (milli) => percent(milli / 1000),
    ),
    use("Memory", "ram", (c) => c.ram, bytes),
    use("Disk", "disk", (c) => c.disk, bytes),
    !brief && { title: "Template", width: "9%", hide: "laptop", cell: (c) => c.template, sort: (c) => c.template },
    !brief && { title: "Labels", width: "10%", hide: "tablet", cell: (c) => <Labels labels={c.labels} /> },
    mayUse && { title: "Actions", width: "80px", actions: true, cell: (c) => <RowActions container={c} /> },
  ];
  return <Table label="Containers" virtual rows={rows} rowKey={(c) => c.id} sortBy="Name" columns={columns} />;
}
