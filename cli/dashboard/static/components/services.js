// The helpers and components that the views of services and stacks share.

import { useApi } from "../lib/api.js";
import { bytes, cores, count, decimal } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { useUsage } from "./nodes.js";
import { rankOf, StandingBadge, StandingCell, useStandings } from "./standing.js";
import { compare, Table } from "./table.js";
import { UpdateBadge } from "./update.js";

export const STACK_LABEL = "com.docker.stack.namespace";
const MODES = { Replicated: "replicated", Global: "global", ReplicatedJob: "replicated job", GlobalJob: "global job" };

export const useServices = (filters) =>
  useApi("/services", { query: { status: true, filters: filters && JSON.stringify(filters) }, on: ["service", "task", "node"] });
export const nameOf = (service) => service.Spec.Name;
export const modeOf = (service) => MODES[Object.keys(service.Spec.Mode)[0]];
export const imageOf = (service) => service.Spec.TaskTemplate.ContainerSpec.Image.split("@")[0];
export const stackOf = (service) => service.Spec.Labels?.[STACK_LABEL];
export const stackHref = (name) => href(`/stacks/${encodeURIComponent(name)}`);
export const isJob = (service) => modeOf(service).endsWith("job");

/** Renders the numbers of running and desired tasks that the status has for a stack. */
export const TaskCount = ({ tasks }) => tasks && html`<span class="task-count">${count(tasks.Running)}/${count(tasks.Desired)} running</span>`;

function ServiceTasks({ service }) {
  const { RunningTasks: running, DesiredTasks: desired, CompletedTasks: completed } = service.ServiceStatus;
  if (!isJob(service)) return html`<${TaskCount} tasks=${{ Running: running, Desired: desired }} />`;
  return html`<span class="task-count">${running > 0 && `${count(running)} running, `}${count(completed)} completed</span>`;
}

export const ServiceState = ({ service }) => html`<${StandingBadge} standing=${useStandings().Services[service.ID]} /><${ServiceTasks} service=${service} />`;

/** Renders an image's name, which wraps only after a slash. */
const ImageName = ({ name }) => name.split(/(?<=\/)/).map((part) => html`<span class="image-part">${part}</span>`);

/**
 * Returns table columns with the present CPU usage, memory usage and requests, summed over the services that
 * `servicesOf(row)` returns.
 */
export function useUsageColumns(servicesOf) {
  const usage = useUsage()?.Services ?? {};
  const column = (title, field, format) => {
    const sort = (row) => servicesOf(row).reduce((sum, { ID }) => (usage[ID]?.[field] == null ? sum : sum + usage[ID][field]), null);
    return { title, numeric: true, wide: true, sort, cell: (row) => format(sort(row)) };
  };
  const hasRequests = Object.values(usage).some((each) => each.RequestsPerSecond);
  return [column("CPU", "CPU", cores), column("Memory", "MemoryBytes", bytes), ...(hasRequests ? [column("Requests/s", "RequestsPerSecond", decimal)] : [])];
}

export function ServiceTable({ services, empty, hasFilter }) {
  const standings = useStandings().Services;
  const state = (service) => html`
    <${StandingCell} standing=${standings[service.ID]}>
      ${service.UpdateStatus && service.UpdateStatus.State !== "completed" && html`
        <a href=${href(`/services/${service.ID}/update`)}><${UpdateBadge} status=${service.UpdateStatus} /></a>`}
    <//>`;
  const columns = [
    { title: "Name", sort: nameOf, cell: (service) => html`<a href=${href(`/services/${service.ID}`)}>${nameOf(service)}</a>` },
    { title: "State", sort: (service) => rankOf(standings[service.ID]), cell: state },
    { title: "Tasks", sort: ({ ServiceStatus }) => ServiceStatus.RunningTasks - ServiceStatus.DesiredTasks, cell: (service) => html`<${ServiceTasks} service=${service} />` },
    { title: "Mode", wide: true, sort: modeOf, cell: modeOf },
    { title: "Image", wide: true, sort: imageOf, cell: (service) => html`<${ImageName} name=${imageOf(service)} />` },
    ...useUsageColumns((service) => [service]),
  ];
  return html`
    <${Table} label="Services" rows=${services.toSorted((a, b) => compare(nameOf(a), nameOf(b)))} rowKey=${(service) => service.ID} columns=${columns}
      search=${hasFilter && ((service) => `${nameOf(service)} ${imageOf(service).replace(/:latest$/, "")}`)} empty=${empty} />`;
}
