// The helpers and components that the views of services and stacks share.

import { useApi } from "../lib/api.js";
import { bytes, cores, count, decimal } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { Badge } from "./parts.js";
import { useProblems } from "./problems.js";
import { compare, Table } from "./table.js";
import { UpdateBadge } from "./update.js";

export const STACK_LABEL = "com.docker.stack.namespace";
const MODES = { Replicated: "replicated", Global: "global", ReplicatedJob: "replicated job", GlobalJob: "global job" };

export const useServices = (filters) =>
  useApi("/services", { query: { status: true, filters: filters && JSON.stringify(filters) }, on: ["service", "task"] });
export const nameOf = (service) => service.Spec.Name;
export const modeOf = (service) => MODES[Object.keys(service.Spec.Mode)[0]];
export const imageOf = (service) => service.Spec.TaskTemplate.ContainerSpec.Image.split("@")[0];
export const stackOf = (service) => service.Spec.Labels?.[STACK_LABEL];
export const stackHref = (name) => href(`/stacks/${encodeURIComponent(name)}`);
export const isJob = (service) => modeOf(service).endsWith("job");

/**
 * Renders a badge if the status reports an error for a job among the services. Task counts cannot show that, as a job
 * has no number of tasks that should run.
 */
function JobProblem({ services }) {
  const problems = useProblems("service", services.filter(isJob).map(nameOf));
  return problems.some((problem) => problem.Severity === "error") && html` <${Badge} tone="error">job has a problem<//>`;
}

/**
 * Renders a badge with the running and desired tasks of these services. One service's surplus, as during an update,
 * does not make up for another's missing tasks.
 */
export function Running({ services }) {
  const counts = services.filter((service) => !isJob(service)).map((service) => service.ServiceStatus);
  const desired = counts.reduce((sum, each) => sum + each.DesiredTasks, 0);
  const running = counts.reduce((sum, each) => sum + Math.min(each.RunningTasks, each.DesiredTasks), 0);
  const isDown = counts.some((each) => each.DesiredTasks && !each.RunningTasks);
  return html`<${Badge} tone=${!desired ? "neutral" : running === desired ? "ok" : isDown ? "error" : "warning"}>${count(running)}/${count(desired)} running<//><${JobProblem} services=${services} />`;
}

export function ServiceState({ service }) {
  const { RunningTasks: running, CompletedTasks: completed } = service.ServiceStatus;
  if (!isJob(service)) return html`<${Running} services=${[service]} />`;
  return html`<${Badge} tone=${running ? "busy" : "neutral"}>${running > 0 && `${count(running)} running, `}${count(completed)} completed<//><${JobProblem} services=${[service]} />`;
}

/**
 * Returns table columns with the present CPU usage, memory usage and requests, summed over the services that
 * `servicesOf(row)` returns.
 */
export function useUsageColumns(servicesOf) {
  const usage = useApi("/pyswarm/usage", { everyMs: 15000 }).data?.Services ?? {};
  const column = (title, field, format) => {
    const sort = (row) => servicesOf(row).reduce((sum, { ID }) => (usage[ID]?.[field] == null ? sum : sum + usage[ID][field]), null);
    return { title, numeric: true, wide: true, sort, cell: (row) => format(sort(row)) };
  };
  const hasRequests = Object.values(usage).some((each) => each.RequestsPerSecond);
  return [column("CPU", "CPU", cores), column("Memory", "MemoryBytes", bytes), ...(hasRequests ? [column("Requests/s", "RequestsPerSecond", decimal)] : [])];
}

export function ServiceTable({ services, empty, hasFilter }) {
  const state = (service) => html`
    <div class="toolbar">
      <${ServiceState} service=${service} />
      ${service.UpdateStatus && service.UpdateStatus.State !== "completed" && html`
        <a href=${href(`/services/${service.ID}/update`)}><${UpdateBadge} status=${service.UpdateStatus} /></a>`}
    </div>`;
  const columns = [
    { title: "Name", sort: nameOf, cell: (service) => html`<a href=${href(`/services/${service.ID}`)}>${nameOf(service)}</a>` },
    { title: "Tasks", sort: ({ ServiceStatus }) => ServiceStatus.RunningTasks - ServiceStatus.DesiredTasks, cell: state },
    { title: "Mode", wide: true, sort: modeOf, cell: modeOf },
    { title: "Image", wide: true, sort: imageOf, cell: (service) => html`<span class="long">${imageOf(service)}</span>` },
    ...useUsageColumns((service) => [service]),
  ];
  return html`
    <${Table} label="Services" rows=${services.toSorted((a, b) => compare(nameOf(a), nameOf(b)))} rowKey=${(service) => service.ID} columns=${columns}
      search=${hasFilter && ((service) => `${nameOf(service)} ${imageOf(service)}`)} empty=${empty} />`;
}
