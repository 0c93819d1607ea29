// All views. Those with an icon are in the navigation, in this order. `role` is the least that a view needs.

import { Status } from "./status.js";

export const VIEWS = [
  { path: "/", title: "Status", icon: "status", view: Status },
];
