// The lists that are edited as tables. Each value has one entry in each line.
import { path, titleOf, useAccess, useQuery, type Volume } from "../../api";
import { RowsField, SelectField, type Row } from "../../kit";
import { href } from "../../router";
import { linesOf } from "./model";
import { hasPorts, nic, port, rule, volume, type Syntax } from "./rows";

export interface Bound {
  value: string;
  onChange: (value: string) => void;
}

/** Connects a RowsField to lines of text. */
function bindRows({ parse, format }: Syntax, { value, onChange }: Bound) {
  const trimmed = (row: Row) => Object.fromEntries(Object.entries(row).map(([key, text]) => [key, text?.trim()]));
  return {
    initial: linesOf(value).map(parse),
    onChange: (rows: Row[]) => onChange(rows.map(trimmed).map(format).join("\n")),
  };
}

/** The lines that deny the connections that no rule matches. */
export const policies = { "Other incoming traffic": "deny else", "Other outgoing traffic": "deny out else" };

export function FirewallTable({ value, onChange }: Bound) {
  const lines = linesOf(value);
  const denials = lines.filter((line) => Object.values(policies).includes(line));
  const rules = lines.filter((line) => !denials.includes(line)).join("\n");
  const set = (rules: string, denials: string[]) => onChange([rules, ...denials].join("\n"));
  const directions = [
    { value: "", label: "incoming" },
    { value: "out", label: "outgoing" },
  ];
  return (
    <>
      <RowsField
        ordered
        label={titleOf("firewall")}
        noun="rule"
        hint="The first rule that matches decides. Replies always pass."
        columns={[
          { key: "action", title: "Action", options: ["allow", "deny"] },
          { key: "direction", title: "Direction", options: directions },
          { key: "protocol", title: "Protocol", options: ["tcp", "udp", "icmp", "all"] },
          { key: "ports", title: "Ports", placeholder: "all", disabled: (row) => !hasPorts(row) },
          { key: "peer", title: "Other side", placeholder: "any address" },
        ]}
        newRow={() => ({ action: "allow", protocol: "tcp" })}
        {...bindRows(rule, { value: rules, onChange: (rules) => set(rules, denials) })}
      />
      <div class="columns pairs">
        {Object.entries(policies).map(([label, denial]) => (
          <SelectField
            key={label}
            label={label}
            options={["allow", "deny"]}
            value={denials.includes(denial) ? "deny" : "allow"}
            onChange={(action) =>
              set(rules, action === "deny" ? [...denials, denial] : denials.filter((line) => line !== denial))
            }
          />
        ))}
      </div>
    </>
  );
}

/** `granted` has the ports that the users of the project may publish. */
export function PortTable({ granted, ...bound }: Bound & { granted?: string }) {
  const { cluster } = useAccess();
  if (!cluster && !granted && !bound.value) return null;
  return (
    <RowsField
      label={titleOf("publish")}
      noun="port"
      hint={
        cluster || !granted ? "Every host forwards its port to the container." : `You can use the ports ${granted}.`
      }
      columns={[
        { key: "host", title: "Host port", placeholder: "8080, 6000-6009 or auto", required: true },
        { key: "container", title: "Container port", placeholder: "the same" },
        { key: "protocol", title: "Protocol", options: [{ value: "", label: "tcp" }, "udp"] },
      ]}
      newRow={() => ({})}
      {...bindRows(port, bound)}
    />
  );
}

export function InterfaceTable({ networks, ...bound }: Bound & { networks: string[] }) {
  const newRow = (rows: Row[]) => {
    let number = 1;
    while (rows.some(({ name }) => name === `eth${number}`)) number++;
    return { name: `eth${number}`, network: networks.find((name) => name !== "default") ?? "default" };
  };
  return (
    <RowsField
      label={titleOf("nic")}
      noun="interface"
      hint="Addresses are auto, dhcp, none, or a list with commas."
      columns={[
        { key: "name", title: "Name", required: true },
        { key: "network", title: "Network", options: networks },
        { key: "addresses", title: "Addresses", placeholder: "auto" },
        useAccess().admin && { key: "mac", title: "MAC address", placeholder: "auto" },
      ]}
      newRow={newRow}
      {...bindRows(nic, bound)}
    />
  );
}

export function VolumeTable({ project, ...bound }: Bound & { project: string }) {
  const all = useQuery<Volume[]>(path`/v1/volumes?project=${project}`).data;
  const names = all?.filter((v) => v.project === project).map((v) => v.name) ?? [];
  const newRow = (rows: Row[]) => {
    const name = names.find((name) => !rows.some((row) => row.name === name)) ?? names[0];
    return { name, path: `/mnt/${name}` };
  };
  if (names.length === 0 && !bound.value) {
    return (
      <p class="muted">
        The project has no volumes. <a href={href("volumes")}>Create one</a> first.
      </p>
    );
  }
  return (
    <RowsField
      label={titleOf("volume")}
      noun="volume"
      columns={[
        { key: "name", title: "Name", options: names },
        { key: "path", title: "Path", required: true },
        { key: "readOnly", title: "Read-only", checkbox: true },
      ]}
      newRow={newRow}
      {...bindRows(volume, bound)}
    />
  );
}
