import { Page } from "../kit";

export function Users() {
  return <Page title="Users" />;
}
