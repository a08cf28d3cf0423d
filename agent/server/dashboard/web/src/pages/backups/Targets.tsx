import { Plus } from "lucide-preact";
import { api, path, useAccess, type BackupTarget } from "../../api";
import { count } from "../../format";
import { Button, Checkbox, CopyText, Dialog, FormDialog, Notice, openDialog, Panel, SelectField } from "../../kit";
import { Badge, Table, TextArea, TextField, Time, toast, useForm } from "../../kit";
import { DeleteButton } from "../resources/shared";
import { useJob } from "./Progress";

export function Targets({ targets }: { targets: BackupTarget[] }) {
  const { operate, admin } = useAccess();
  const actions = ({ name }: BackupTarget) => (
    <>
      <Button small label={`Verify ${name}`} onClick={() => openDialog(<VerifyDialog target={name} />)}>
        Verify
      </Button>
      {admin && (
        <DeleteButton what="target" name={name} address={path`/v1/backup-targets/${name}`}>
          The backups stay in the repository, but the cluster forgets its password. Without your own copy of the
          password, they are lost.
        </DeleteButton>
      )}
    </>
  );
  return (
    <Panel flush title="Targets" actions={admin && <AddTargetButton small />}>
      <Table
        label="Targets"
        rows={targets}
        rowKey={(t) => t.name}
        columns={[
          {
            title: "Name",
            cell: (t) => (
              <>
                <strong>{t.name}</strong> {t.damaged && <Badge tone="bad">damaged</Badge>}
              </>
            ),
          },
          { title: "URL", wrap: true, hide: "phone", cell: (t) => <code>{t.url}</code> },
          { title: "Added", hide: "tablet", cell: (t) => <Time value={t.created} /> },
          operate && { title: "Actions", actions: true, cell: actions },
        ]}
      />
    </Panel>
  );
}

/** Lets the user choose a target, if there is more than one. */
export function TargetField(props: {
  targets: BackupTarget[];
  value: string;
  onChange: (value: string) => void;
  hideLabel?: boolean;
}) {
  const { targets, ...field } = props;
  return targets.length > 1 ? <SelectField label="Target" options={targets.map((t) => t.name)} {...field} /> : null;
}

export function AddTargetButton({ small }: { small?: boolean }) {
  return (
    <Button small={small} kind={small ? undefined : "primary"} icon={Plus} onClick={() => openDialog(<AddDialog />)}>
      Add target
    </Button>
  );
}

function AddDialog() {
  const [form, bind] = useForm({ name: "", url: "", password: "" });
  const [s3, bindS3] = useForm({ access_key: "", secret_key: "", region: "", ca_cert: "" });
  const [sftp, bindSFTP] = useForm({ ssh_key: "", known_hosts: "" });
  const [scheme] = form.url.split(":");
  const submit = async () => {
    const url = form.url.trim().replace(/(.)\/+$/, "$1");
    const credentials = { s3, sftp }[scheme];
    const { name, password, notes } = await api.post<BackupTarget>("/v1/backup-targets", {
      ...form,
      url,
      ...credentials,
    });
    if (!password && !notes?.length) return toast(`Added target ${name}.`);
    openDialog(
      <Dialog title={`Added target ${name}`}>
        {password && (
          <>
            <Notice tone="warn">
              This password is shown only once. Keep it outside the cluster. If the cluster is lost, no backup can be
              restored without it.
            </Notice>
            <CopyText text={password} />
          </>
        )}
        {notes?.map((note) => (
          <Notice tone="warn">{note}</Notice>
        ))}
      </Dialog>,
    );
  };
  return (
    <FormDialog title="Add a backup target" task={`Add target ${form.name}`} action="Add" onSubmit={submit}>
      <TextField label="Name" required {...bind("name")} />
      <TextField
        label="URL"
        required
        hint="A directory that all hosts share, sftp:USER@HOST:/DIR, or s3:https://HOST/BUCKET."
        {...bind("url")}
      />
      {scheme === "s3" && (
        <>
          <div class="columns">
            <TextField label="Access key" {...bindS3("access_key")} />
            <TextField label="Secret key" type="password" {...bindS3("secret_key")} />
            <TextField label="Region" placeholder="automatic" {...bindS3("region")} />
          </div>
          <TextArea label="CA certificate" hint="Only for a server with a private CA." {...bindS3("ca_cert")} />
        </>
      )}
      {scheme === "sftp" && (
        <>
          <TextArea label="Private SSH key" hint="The default is root's keys on each host." {...bindSFTP("ssh_key")} />
          <TextArea label="Known hosts" hint="The default is root's file on each host." {...bindSFTP("known_hosts")} />
        </>
      )}
      <TextField
        label="Repository password"
        type="password"
        hint="An existing repository needs it. Leave it empty to create a repository with a random password."
        {...bind("password")}
      />
    </FormDialog>
  );
}

function VerifyDialog({ target }: { target: string }) {
  const [form, bind] = useForm({ target, read_data: true });
  const [run, progress] = useJob();
  const submit = () =>
    run(
      api.post("/v1/backups/verify", form),
      (op) => `Verified ${count(op.backup?.result?.backups ?? 0, "backup")} in ${target}.`,
    );
  return (
    <FormDialog title={`Verify ${target}`} action="Verify" onSubmit={submit}>
      <p>Backups and restores wait until the check has finished.</p>
      <Checkbox
        label="Read all data"
        hint="Otherwise the check finds only data that is missing."
        {...bind("read_data")}
      />
      {progress}
    </FormDialog>
  );
}
