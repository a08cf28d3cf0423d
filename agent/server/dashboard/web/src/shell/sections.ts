import * as icons from "lucide-preact";
import type { ComponentType } from "preact";
import { AccountPage } from "../pages/Account";
import { Backups } from "../pages/Backups";
import { Containers } from "../pages/Containers";
import { HighAvailability } from "../pages/HighAvailability";
import { Hosts } from "../pages/Hosts";
import { Networks } from "../pages/Networks";
import { Notifications } from "../pages/Notifications";
import { Overview } from "../pages/Overview";
import { Plans } from "../pages/Plans";
import { Projects } from "../pages/Projects";
import { Templates } from "../pages/Templates";
import { Timeline } from "../pages/Timeline";
import { Usage } from "../pages/Usage";
import { Users } from "../pages/Users";
import { Volumes } from "../pages/Volumes";

export interface Section {
  /** The first segment of the address. The page reads the others with useRoute. */
  path: string;
  title: string;
  icon: icons.LucideIcon;
  page: ComponentType;
  /** The heading in the menu. */
  group?: string;
  /** The field of Access that a user needs. */
  needs?: "cluster" | "admin";
}

/** The pages, in the order of the menu. */
export const sections: Section[] = [
  { path: "", title: "Overview", icon: icons.LayoutDashboard, page: Overview },
  { path: "containers", title: "Containers", icon: icons.Box, page: Containers },
  { path: "timeline", title: "Timeline", icon: icons.History, page: Timeline },
  { path: "hosts", title: "Hosts", icon: icons.Server, page: Hosts, group: "Cluster", needs: "cluster" },
  { path: "plans", title: "Plans", icon: icons.Shuffle, page: Plans, group: "Cluster", needs: "cluster" },
  {
    path: "ha",
    title: "High availability",
    icon: icons.ShieldCheck,
    page: HighAvailability,
    group: "Cluster",
    needs: "cluster",
  },
  {
    path: "notifications",
    title: "Notifications",
    icon: icons.Bell,
    page: Notifications,
    group: "Cluster",
    needs: "admin",
  },
  { path: "templates", title: "Templates", icon: icons.Layers, page: Templates, group: "Resources" },
  { path: "networks", title: "Networks", icon: icons.Network, page: Networks, group: "Resources" },
  { path: "volumes", title: "Volumes", icon: icons.HardDrive, page: Volumes, group: "Resources" },
  { path: "backups", title: "Backups", icon: icons.Archive, page: Backups, group: "Resources" },
  { path: "usage", title: "Usage", icon: icons.Receipt, page: Usage, group: "Resources" },
  { path: "projects", title: "Projects", icon: icons.Boxes, page: Projects, group: "Access" },
  { path: "users", title: "Users", icon: icons.Users, page: Users, group: "Access", needs: "admin" },
  { path: "account", title: "Account", icon: icons.CircleUser, page: AccountPage, group: "Access" },
];
