import { Pencil } from "lucide-preact";
import { api, path, reword, titleOf, useAccess, useQuery } from "../../api";
import type {
  Container,
  Network,
  Project,
  Setting,
  Settings as ClusterSettings,
  SettingText,
  Template,
} from "../../api";
import { sentence } from "../../format";
import { Button, Facts, FormDialog, Loaded, openDialog, Panel, toast, useForm } from "../../kit";
import { defaultOf } from "./defaults";
import { SettingFields, useMayChange } from "./Fields";
import { fitsLines, linesOf, requestOf, sectionsOf, valuesOf } from "./model";
import { policies } from "./Tables";
import "./settings.css";

const tableOf = (project: string) => path`/v1/container-settings?project=${project}`;

/** The table of settings. */
export const useSettings = (project: string) =>
  useQuery<Setting[]>(tableOf(project), { every: 60_000, timerOnly: true });

/** Reports a success, with the notes of the response. */
export const report = (done: string, { notes }: Container) =>
  toast([done, ...(notes ?? []).map((note) => sentence(reword(note)) + ".")].join(" "));

const textsOf = ({ id }: Container) => path`/v1/containers/${id}/settings`;

const lines = (text: string, isDefault = false) => <span class={isDefault ? "lines muted" : "lines"}>{text}</span>;

/** The rules of a firewall, and what happens to the traffic that none of them matches. */
function firewallFacts(value: string, project?: Project) {
  const all = linesOf(value);
  const rules = all.filter((line) => !Object.values(policies).includes(line)).join("\n");
  const policy = (denial: string) => (all.includes(denial) ? lines("deny") : lines("allow", true));
  return [
    ["Rules of the project", project?.firewall && lines(project.firewall.join("\n"))],
    [titleOf("firewall"), lines(rules || "none", !rules)],
    ...Object.entries(policies).map(([title, denial]) => [title, policy(denial)]),
  ];
}

/** The tab that shows all settings of a container. A default is gray. */
export function Settings({ container }: { container: Container }) {
  const { cluster } = useAccess();
  const table = useSettings(container.project);
  const texts = useQuery<SettingText[]>(textsOf(container));
  const mayChange = useMayChange();
  const project = useQuery<Project[]>("/v1/projects").data?.find(({ name }) => name === container.project);
  const templates = useQuery<Template[]>(path`/v1/templates?project=${container.project}`).data;
  const template = templates?.find(({ digest }) => digest === container.digest);
  const network = useQuery<Network[]>("/v1/networks").data?.find(
    (n) => n.name === "default" && n.project === "default",
  );
  const clusterSettings = useQuery<ClusterSettings>(cluster ? "/v1/settings" : null).data;
  const policy = clusterSettings && (clusterSettings.policy?.placement || "spread");
  const panels = (table: Setting[], texts: SettingText[]) => {
    const values = valuesOf(table, texts);
    const factsOf = (setting: Setting) => {
      const { key, kind, scope } = setting;
      if (key === "firewall") return firewallFacts(values[key], project);
      if (values[key]) return [[titleOf(key), lines(kind === "boolean" ? "yes" : values[key])]];
      const concernsUser = cluster || scope === "project" || key === "feature";
      return concernsUser
        ? [[titleOf(key), lines(defaultOf(setting, { container, template, network, policy }), true)]]
        : [];
    };
    return sectionsOf(table).map(({ title, settings }) => {
      const keys = settings.filter((s) => mayChange(s) && s.effect !== "creation").map((s) => s.key);
      const facts = settings.flatMap(factsOf);
      if (facts.length === 0) return null;
      const edit = () => editSettings({ container, keys, title: `${title} of ${container.name}`, action: "Save" });
      const button = keys.length > 0 && (
        <Button small icon={Pencil} label={`Edit ${title}`} onClick={edit}>
          Edit
        </Button>
      );
      return (
        <Panel key={title} title={title} actions={button}>
          <Facts items={Object.fromEntries(facts)} />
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
