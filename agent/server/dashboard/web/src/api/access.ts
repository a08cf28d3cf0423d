import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Identity } from "./schema";

/** What the user may do. It only decides what the dashboard offers; the agent enforces the rules. */
export interface Access extends Identity {
  /** The user is not confined to a project, and sees hosts. */
  cluster: boolean;
  /** The user may start, stop, enter and reset containers. Every role but viewer may. */
  use: boolean;
  /** The user is an operator or an admin. */
  operate: boolean;
  /** The user is an admin of the whole cluster. */
  admin: boolean;
}

export function accessOf(identity: Identity): Access {
  const cluster = !identity.project;
  const use = identity.role !== "viewer";
  const operate = use && identity.role !== "user";
  return { ...identity, cluster, use, operate, admin: cluster && identity.role === "admin" };
}

export const AccessContext = createContext<Access>(null!);
export const useAccess = () => useContext(AccessContext);
