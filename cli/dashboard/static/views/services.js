// The list of services, and one service.

import { Action } from "../components/action.js";
import { Card, Empty, Facts, Loaded, Page } from "../components/page.js";
import { Ago, Badge } from "../components/parts.js";
import { UsagePlots } from "../components/plot.js";
import { Problems, useProblems } from "../components/problems.js";
import { compare, Table } from "../components/table.js";
import { Tasks } from "../components/tasks.js";
import { post, useApi } from "../lib/api.js";
import { bytes, command, cores } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html, useState } from "../lib/ui.js";

const MODES = { Replicated: "replicated", Global: "global", ReplicatedJob: "replicated job", GlobalJob: "global job" };
const useServices = () => useApi("/services", { query: { status: true }, on: ["service", "task"] });
const nameOf = (service) => service.Spec.Name;
const modeOf = (service) => MODES[Object.keys(service.Spec.Mode)[0]];
const imageOf = (service) => service.Spec.TaskTemplate.ContainerSpec.Image.split("@")[0];

function stateOf(service) {
  const { RunningTasks: running, DesiredTasks: desired, CompletedTasks: completed } = service.ServiceStatus;
  if (modeOf(service).endsWith("job")) return html`<${Badge}>${running} running, ${completed} completed<//>`;
  return html`<${Badge} tone=${!desired ? "neutral" : running >= desired ? "ok" : running ? "warning" : "error"}>${running}/${desired} running<//>`;
}

export function Services() {
  const result = useServices();
  const usage = useApi("/pyswarm/usage", { everyMs: 15000 }).data?.Services ?? {};
  const used = (title, field, format) => {
    const sort = (service) => usage[service.ID]?.[field];
    return { title, numeric: true, wide: true, sort, cell: (service) => format(sort(service)) };
  };
  const columns = [
    { title: "Name", sort: nameOf, cell: (service) => html`<a href=${href(`/services/${service.ID}`)}>${nameOf(service)}</a>` },
    { title: "Tasks", sort: ({ ServiceStatus }) => ServiceStatus.RunningTasks - ServiceStatus.DesiredTasks, cell: stateOf },
    { title: "Mode", wide: true, sort: modeOf, cell: modeOf },
    { title: "Image", sort: imageOf, cell: imageOf },
    used("CPU", "CPU", cores),
    used("Memory", "MemoryBytes", bytes),
  ];
  return html`
    <${Page} title="Services">
      <${Loaded} result=${result}>${(services) => html`
        <${Card} flush>
          <${Table} label="Services" rows=${[...services].sort((a, b) => compare(nameOf(a), nameOf(b)))} rowKey=${(service) => service.ID} columns=${columns}
            search=${(service) => `${nameOf(service)} ${imageOf(service)}`}
            empty=${html`<${Empty} title="No services yet" command="pyswarm service create --name web nginx" />`} />
        <//>`}
      <//>
    <//>`;
}

function Actions({ service }) {
  const name = nameOf(service);
  const [replicas, setReplicas] = useState("");
  // The version at the opening of the dialog: after another update, the previous spec is another one.
  const [version, setVersion] = useState(null);
  const change = (action, body) => () => post(`/services/${service.ID}/${action}`, { body });
  return html`
    <a class="button" href=${href("/logs", { service: name })}>Logs</a>
    ${service.Spec.Mode.Replicated && html`
      <${Action} label="Scale" title="Scale ${name}" done="Scaling ${name}." command=${command("pyswarm", "service", "scale", `${name}=${replicas}`)}
        onOpen=${() => setReplicas(service.Spec.Mode.Replicated.Replicas)} run=${change("scale", { Replicas: Number(replicas) })}>
        <label>Replicas <input type="number" min="0" required autofocus value=${replicas} onInput=${(event) => setReplicas(event.target.value)} /></label>
      <//>`}
    <${Action} label="Restart" title="Restart ${name}" done="Restarting ${name}." command=${command("pyswarm", "service", "update", "--force", name)}
      run=${change("restart")}>Its tasks are replaced, as in a rolling update.<//>
    <${Action} label="Roll back" title="Roll back ${name}" danger done="Rolling back ${name}." command=${command("pyswarm", "service", "rollback", name)}
      disabled=${!service.PreviousSpec && "It has no previous spec"} onOpen=${() => setVersion(service.Version.Index)}
      run=${change("rollback", { Version: version })}>The service returns to the spec that it had before its last update.<//>`;
}

export function ServiceDetails({ params: { ref } }) {
  const result = useServices();
  const service = result.data?.find((each) => [each.ID, nameOf(each)].includes(ref));
  const problems = useProblems("service", service ? [nameOf(service)] : []);
  return html`
    <${Page} title=${service ? nameOf(service) : ref} parent=${{ title: "Services", href: href("/services") }} badge=${service && stateOf(service)}
      actions=${service && html`<${Actions} service=${service} />`}>
      <${Loaded} result=${result}>${() => !service ? html`<${Card}><${Empty} title="No such service" /><//>` : html`
        <${Problems} problems=${problems} />
        <${Card}>
          <${Facts} items=${[
            ["Image", imageOf(service)],
            ["Mode", modeOf(service)],
            ["Stack", service.Spec.Labels?.["com.docker.stack.namespace"]],
            ["Updated", html`<${Ago} time=${service.UpdatedAt} />`],
            ["Last update", service.UpdateStatus?.Message],
          ]} />
        <//>
        <${UsagePlots} of=${{ service: service.ID }} />
        <${Tasks} filter="service" id=${service.ID} />`}
      <//>
    <//>`;
}
