// All views. The views with an icon are in the navigation, in this order. `role` is the lowest role that may open a
// view.

import { Domains } from "./domains.js";
import { Audit, Events } from "./events.js";
import { Logs } from "./logs.js";
import { HostMap } from "./map.js";
import { NodeDetails, Nodes } from "./nodes.js";
import { RollingUpdate, ServiceDetails, Services } from "./services.js";
import { Shell } from "./shell.js";
import { StackDetails, Stacks } from "./stacks.js";
import { Status } from "./status.js";
import { Timeline } from "./timeline.js";
import { Volumes } from "./volumes.js";

export const VIEWS = [
  { path: "/", title: "Status", icon: "status", view: Status },
  { path: "/timeline", title: "Timeline", icon: "timeline", view: Timeline },
  { path: "/nodes", title: "Nodes", icon: "nodes", view: Nodes },
  { path: "/nodes/:ref", title: "Node", view: NodeDetails },
  { path: "/stacks", title: "Stacks", icon: "stacks", view: Stacks },
  { path: "/stacks/:name", title: "Stack", view: StackDetails },
  { path: "/services", title: "Services", icon: "services", view: Services },
  { path: "/services/:ref", title: "Service", view: ServiceDetails },
  { path: "/services/:ref/update", title: "Rolling update", view: RollingUpdate },
  { path: "/logs", title: "Logs", icon: "logs", view: Logs },
  { path: "/events", title: "Events", icon: "events", view: Events },
  { path: "/audit", title: "Audit", icon: "audit", view: Audit, role: "admin" },
  { path: "/volumes", title: "Volumes", icon: "volumes", view: Volumes },
  { path: "/domains", title: "Domains", icon: "domains", view: Domains },
  { path: "/map", title: "Map", icon: "map", view: HostMap },
  { path: "/shell", title: "Shell", view: Shell, role: "operator" },
];
