// What the pages of templates, networks and volumes have in common.
import { Trash2 } from "lucide-preact";
import { Fragment, type ComponentChildren } from "preact";
import { api, path, useAccess, useQuery, type Container, type Project } from "../../api";
import { none } from "../../format";
import { Button, confirm, SelectField, toast, type Column } from "../../kit";
import { href } from "../../router";

interface Owned {
  name: string;
  project: string;
}

export const keyOf = ({ project, name }: Owned) => `${project}/${name}`;

export const addressOf = (collection: string, { project, name }: Owned, rest = "") =>
  path`/v1/${collection}/${name}` + rest + path`?project=${project}`;

export const nameColumn: Column<Owned> = {
  title: "Name",
  sort: (row) => row.name,
  cell: (row) => <strong>{row.name}</strong>,
};

/** The column appears only if an object is outside the default project. */
export const projectColumn = (rows: Owned[]): Column<Owned> | false =>
  rows.some((row) => row.project !== "default") && {
    title: "Project",
    sort: (row) => row.project,
    cell: (row) => row.project,
  };

/** Lets a user of the whole cluster choose a project, if there is more than one. */
export function ProjectField(props: { value: string; onChange: (value: string) => void }) {
  const projects = useQuery<Project[]>(useAccess().cluster ? "/v1/projects" : null).data ?? [];
  return projects.length > 1 ? <SelectField label="Project" options={projects.map((p) => p.name)} {...props} /> : null;
}

/** Links to the first few containers. */
export function UsedBy({ containers }: { containers: Container[] }) {
  if (containers.length === 0) return <span class="muted">{none}</span>;
  return (
    <>
      {containers.slice(0, 2).map((c, i) => (
        <Fragment key={c.id}>
          {i > 0 && ", "}
          <a href={href("containers", c.id)}>{c.name}</a>
        </Fragment>
      ))}
      {containers.length > 2 && <span class="muted"> and {containers.length - 2} more</span>}
    </>
  );
}

interface DeleteProps {
  what: string;
  name: string;
  address: string;
  /** Says what is lost. */
  children: ComponentChildren;
  /** Says why the object cannot be deleted now. */
  blocked?: string | false;
}

export function DeleteButton({ what, name, address, children, blocked }: DeleteProps) {
  const ask = () =>
    confirm({
      title: `Delete ${what} ${name}?`,
      text: blocked || children,
      action: `Delete ${what}`,
      danger: true,
      disabled: !!blocked,
      onSubmit: () => api.delete(address).then(() => toast(`Deleted ${what} ${name}.`)),
    });
  return <Button kind="quiet" small icon={Trash2} label={`Delete ${what} ${name}`} onClick={ask} />;
}
