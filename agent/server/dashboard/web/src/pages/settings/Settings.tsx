import { Pencil } from "lucide-preact";
import { api, path, reword, titleOf, useQuery, type Container, type Setting, type SettingText } from "../../api";
import { sentence } from "../../format";
import { Button, Facts, FormDialog, Loaded, openDialog, Panel, toast, useForm } from "../../kit";
import { SettingFields, useMayChange } from "./Fields";
import { fitsLines, requestOf, sectionsOf, valuesOf } from "./model";
import "./settings.css";

const tableOf = (project: string) => path`/v1/container-settings?project=${project}`;

/** The table of settings. */
export const useSettings = (project: string) =>
  useQuery<Setting[]>(tableOf(project), { every: 60_000, timerOnly: true });

/** Reports a success, with the notes of the response. */
export const report = (done: string, { notes }: Container) =>
  toast([done, ...(notes ?? []).map((note) => sentence(reword(note)) + ".")].join(" "));

const textsOf = ({ id }: Container) => path`/v1/containers/${id}/settings`;

/** The tab that shows all settings of a container. */
export function Settings({ container }: { container: Container }) {
  const table = useSettings(container.project);
  const texts = useQuery<SettingText[]>(textsOf(container));
  const mayChange = useMayChange();
  const panels = (table: Setting[], texts: SettingText[]) => {
    const values = valuesOf(table, texts);
    if (!container.ha?.rpo_ms) values.rpo = "";
    return sectionsOf(table).map(({ title, settings }) => {
      const keys = settings.filter((s) => mayChange(s) && s.effect !== "creation").map((s) => s.key);
      const facts = settings
        .filter(({ key }) => values[key])
        .map(({ key, kind }) => [titleOf(key), <span class="lines">{kind === "boolean" ? "yes" : values[key]}</span>]);
      if (facts.length + keys.length === 0) return null;
      const edit = () => editSettings({ container, keys, title: `${title} of ${container.name}`, action: "Save" });
      const button = keys.length > 0 && (
        <Button small icon={Pencil} label={`Edit ${title}`} onClick={edit}>
          Edit
        </Button>
      );
      return (
        <Panel key={title} title={title} actions={button}>
          {facts.length > 0 ? <Facts items={Object.fromEntries(facts)} /> : <p class="muted">The defaults apply.</p>}
        </Panel>
      );
    });
  };
  return (
    <Loaded query={table}>
      {(table) => <Loaded query={texts}>{(texts) => <div class="settings">{panels(table, texts)}</div>}</Loaded>}
    </Loaded>
  );
}

interface EditProps {
  container: Container;
  keys: string[];
  title: string;
  action: string;
  /** The notification of a success. */
  done?: string;
  note?: string;
}

/** Opens a dialog for some settings. It reads their values once, so that a refresh changes nothing in the form. */
export async function editSettings(props: EditProps) {
  const [table, texts] = await Promise.all([
    api.get<Setting[]>(tableOf(props.container.project)),
    api.get<SettingText[]>(textsOf(props.container)),
  ]);
  const settings = props.keys.flatMap((key) => table.filter((s) => s.key === key));
  openDialog(<EditDialog {...props} {...{ settings, texts }} />);
}

function EditDialog(props: EditProps & { settings: Setting[]; texts: SettingText[] }) {
  const { container, settings, texts, title, action, note, done = `Changed ${container.name}.` } = props;
  const before = valuesOf(settings, texts);
  const [values, bind] = useForm(before);
  const request = requestOf(settings, before, values, texts);
  const locked = settings
    .filter(({ key, list }) => list && !fitsLines(texts.find((t) => t.key === key)?.words ?? []))
    .map(({ key }) => key);
  const later = settings.some((s) => s.effect === "next-start");
  const save = async () => report(done, await api.patch<Container>(path`/v1/containers/${container.id}`, request));
  return (
    <FormDialog
      {...{ title, action }}
      task={`Change ${container.name}`}
      disabled={Object.keys(request).length === 0}
      onSubmit={save}
    >
      <SettingFields project={container.project} {...{ settings, bind, locked }} />
      {(note || later) && <small>{note ?? "Changes take effect at the next start."}</small>}
    </FormDialog>
  );
}
