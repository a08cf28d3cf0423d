import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Identity } from "./schema";

/** What the user may do. It only decides what the dashboard offers; the agent enforces the rules. */
export interface Access extends Identity {
  /** The user is not confined to a project, and sees hosts. */
  cluster: boolean;
  /** The user is an operator or an admin. */
  operate: boolean;
  /** The user is an admin of the whole cluster. */
  admin: boolean;
}

export function accessOf(identity: Identity): Access {
  const cluster = !identity.project;
  return { ...identity, cluster, operate: identity.role !== "viewer", admin: cluster && identity.role === "admin" };
}

export const AccessContext = createContext<Access>(null!);
export const useAccess = () => useContext(AccessContext);
