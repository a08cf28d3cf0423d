import { Page } from "../kit";

export function Volumes() {
  return <Page title="Volumes" />;
}
