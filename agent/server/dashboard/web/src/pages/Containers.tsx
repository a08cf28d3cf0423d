import "./containers/containers.css";
import { useRoute } from "../router";
import { Detail } from "./containers/Detail";
import { List } from "./containers/List";

export function Containers() {
  const [, id, tab = ""] = useRoute().segments;
  return id ? <Detail id={id} tab={tab} /> : <List />;
}
