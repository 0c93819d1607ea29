// Shows what differs between two specs of a service.

import { shortDigests } from "../lib/format.js";
import { html } from "../lib/ui.js";
import { Facts } from "./page.js";

function fieldsOf({ TaskTemplate: { ContainerSpec: { Labels, ...container }, ...task }, Mode, ...service }) {
  return { ...service, ...task, ...container, ContainerLabels: Labels, Replicas: Mode.Replicated?.Replicas, Mode: Mode.Replicated ? null : Mode };
}

/**
 * Lists the fields that differ between two specs. Values are shown only for the image and the replicas, as other values
 * are long and variables may hold passwords.
 */
export function Differences({ from, to }) {
  const [old, next] = [from, to].map(fieldsOf);
  const names = Object.keys({ ...old, ...next }).filter((name) => JSON.stringify(old[name]) !== JSON.stringify(next[name]));
  if (!names.length) return html`<p>Both specs are the same.</p>`;
  const shown = ["Image", "Replicas"].filter((name) => names.includes(name));
  const values = shown.map((name) => [name, shortDigests(`${old[name]} → ${next[name]}`)]);
  const others = names.filter((name) => !shown.includes(name)).map((name) => (name === "ForceUpdate" ? "Restart" : name));
  return html`<${Facts} items=${[...values, [shown.length ? "Other changes" : "Changes", others.join(", ")]]} />`;
}
