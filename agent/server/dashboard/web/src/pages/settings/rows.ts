// Converts between the text form of an entry of a list and the cells of its row. The agent validates the text.
import type { Row } from "../../kit";

export interface Syntax {
  parse(line: string): Row;
  format(row: Row): string;
}

const groups = (pattern: RegExp) => (line: string) => ({ ...pattern.exec(line)?.groups });

export const hasPorts = ({ protocol }: Row) => protocol === "tcp" || protocol === "udp";

/** ACTION [out] PROTOCOL[/PORTS] [CIDR]. A single address becomes a CIDR. */
export const rule: Syntax = {
  parse: groups(/^(?<action>\w+) (?:(?<direction>out) )?(?<protocol>\w+)\/?(?<ports>\S*) ?(?<peer>.*)$/),
  format(row) {
    const { action, direction, protocol, ports, peer } = row;
    const match = ports && hasPorts(row) ? `${protocol}/${ports}` : protocol;
    const bits = peer && !peer.includes("/") ? (peer.includes(":") ? "/128" : "/32") : "";
    return [action, direction, match, peer && peer + bits].filter(Boolean).join(" ");
  },
};

/** HOSTPORT:CTPORT[/udp] */
export const port: Syntax = {
  parse: groups(/^(?<host>[^:]*):(?<container>[^/]*)\/?(?<protocol>.*)$/),
  format: ({ host, container, protocol }) => `${host}:${container || host}${protocol ? `/${protocol}` : ""}`,
};

/** NAME,network=NETWORK[,mac=MAC][,ip=ADDR]... */
export const nic: Syntax = {
  parse(line) {
    const [name, ...options] = line.split(",").map((option) => option.split("="));
    const values = (key: string) => options.flatMap(([other, value]) => (other === key ? value : [])).join(", ");
    return { name: name[0], network: values("network"), mac: values("mac"), addresses: values("ip") };
  },
  format({ name, network, mac, addresses }) {
    const ips = (addresses || "auto").split(/[\s,]+/).map((address) => address && `ip=${address}`);
    return [name, `network=${network}`, mac && `mac=${mac}`, ...ips].filter(Boolean).join(",");
  },
};

/** NAME:PATH[:ro] */
export const volume: Syntax = {
  parse: groups(/^(?<name>[^:]*):(?<path>.*?)(?<readOnly>:ro)?$/),
  format: ({ name, path, readOnly }) => `${name}:${path}${readOnly ? ":ro" : ""}`,
};
