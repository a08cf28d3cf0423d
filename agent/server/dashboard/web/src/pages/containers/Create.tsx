import { Plus } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useMemo } from "preact/hooks";
import { api, path, useAccess, useQuery, useStatus, type Container, type Template } from "../../api";
import { Badge, Button, Checkbox, ErrorNotice, FormDialog, Notice, openDialog, SelectField } from "../../kit";
import { TextField, useForm } from "../../kit";
import { href, navigate } from "../../router";
import { ProjectField } from "../resources/shared";
import {
  Lines,
  noRootAccess,
  RootAccessFields,
  rootAccessOf,
  SettingFields,
  sizes,
  useMayChange,
} from "../settings/Fields";
import { requestOf, sectionsOf, valuesOf, type Values } from "../settings/model";
import { report, useSettings } from "../settings/Settings";
import { BuildButton } from "../Templates";

export function CreateButton() {
  if (!useAccess().operate) return null;
  return (
    <Button kind="primary" icon={Plus} onClick={() => openDialog(<CreateDialog />)}>
      Create container
    </Button>
  );
}

/** Returns the templates that a container of the project can be installed from, and one entry for each name. */
export function useTemplates(project: string) {
  const query = useQuery<Template[]>(path`/v1/templates?project=${project}`);
  const usable = (query.data ?? []).filter(
    (t) => [project, "default"].includes(t.project) && !/^imported(-systemd|-sysv)?$/.test(t.name),
  );
  const hidden = (t: Template) => t.project !== project && usable.some((o) => o !== t && o.name === t.name);
  return { ...query, templates: usable.filter((t) => !hidden(t)) };
}

function CreateDialog() {
  const access = useAccess();
  const [form, bind] = useForm({
    project: access.project ?? "default",
    template: "",
    host: "",
    user_data: "",
    wait_for_capacity: false,
    start: true,
    ...noRootAccess,
  });
  const { project, host, wait_for_capacity } = form;
  const table = useSettings(project);
  const settings = (table.data ?? []).filter(useMayChange());
  const usual = valuesOf(settings);
  const [edited, bindEdited] = useForm<Values>({});
  const values = { ...usual, ...edited };
  const bindSetting = (key: string) => ({ ...bindEdited(key), value: values[key] ?? "" });
  const changed = requestOf(settings, usual, values);

  const { templates, ...query } = useTemplates(project);
  const template = templates.find(({ name }) => name === form.template) ?? templates[0];
  const hosts = useStatus().data?.hosts?.filter((h) => h.healthy && h.state === "active" && !h.witness) ?? [];
  const request = {
    ...changed,
    ...rootAccessOf(form),
    ...{ host, wait_for_capacity, template: template?.name, user_data: form.user_data.trim() && form.user_data },
    state: form.start ? "running" : "stopped",
  };
  // Submitting the same values again after a broken connection must not create a second container.
  const key = useMemo(() => crypto.randomUUID(), [project, JSON.stringify(request)]);
  const create = async () => {
    const address = path`/v1/containers?project=${project}`;
    const created = await api.post<Container>(address, request, { "Idempotency-Key": key });
    report(`Created ${created.name}.`, created);
    navigate(href("containers", created.id));
  };

  const error = query.error ?? table.error;
  const fields = { project, bind: bindSetting };
  return (
    <FormDialog
      title="Create container"
      task={`Create ${values.name || "a container"}`}
      action="Create"
      disabled={!template || !table.data}
      onSubmit={create}
    >
      <div class="columns">
        <TextField label="Name" placeholder="automatic" {...bindSetting("name")} />
        <ProjectField {...bind("project")} />
        <SelectField
          label="Template"
          options={templates.map(({ name }) => name)}
          {...bind("template")}
          value={template?.name ?? ""}
        />
      </div>
      {error && <ErrorNotice error={error} />}
      {query.data && !template && (
        <Notice tone="warn">
          <div class="row spread">
            <span>
              A container needs a template.{" "}
              {access.cluster || access.role === "admin" ? (
                <a href={href("templates")}>Upload one.</a>
              ) : (
                "Ask an administrator to add one."
              )}
            </span>
            <BuildButton />
          </div>
        </Notice>
      )}
      <SettingFields {...fields} settings={sizes.flatMap((key) => settings.filter((s) => s.key === key))} />
      <RootAccessFields bind={bind} />
      <details>
        <summary>More options</summary>
        <div class="sections">
          {sectionsOf(settings.filter(({ key }) => key !== "name" && !sizes.includes(key))).map((section) => {
            const placement = section.title === "Placement";
            const count = section.settings.filter(({ key }) => key in changed).length + Number(placement && !!host);
            return (
              <Section key={section.title} title={section.title} changed={count}>
                {placement && (
                  <SelectField
                    label="Host"
                    options={[{ value: "", label: "automatic" }, ...hosts.map((h) => h.name)]}
                    {...bind("host")}
                  />
                )}
                <SettingFields {...fields} settings={section.settings} />
              </Section>
            );
          })}
          <Section title="First boot" changed={Number(!!request.user_data) + Number(wait_for_capacity)}>
            <Lines
              label="User data"
              placeholder={"#cloud-config\npackages: [nginx]"}
              hint={
                template?.cloud_init
                  ? "cloud-init applies it at the first boot."
                  : "It needs a template with cloud-init, such as debian-12-cloud."
              }
              {...bind("user_data")}
            />
            <Checkbox
              label="Wait for capacity"
              hint="If no host has room now, it is placed when one has."
              {...bind("wait_for_capacity")}
            />
          </Section>
        </div>
      </details>
      <Checkbox label="Start it now" {...bind("start")} />
    </FormDialog>
  );
}

function Section({ title, changed, children }: { title: string; changed: number; children: ComponentChildren }) {
  return (
    <details>
      <summary>
        {title} {changed > 0 && <Badge tone="info">{changed} set</Badge>}
      </summary>
      <div class="stack">{children}</div>
    </details>
  );
}
