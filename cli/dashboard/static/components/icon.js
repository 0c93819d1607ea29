import { html } from "../lib/ui.js";

const CIRCLE = "M21 12a9 9 0 1 1-18 0 9 9 0 0 1 18 0";
const PATHS = {
  status: "M3 12h4l3-8 4 16 3-8h4",
  timeline: "M6 3v18M4 7h4M4 12h4M4 17h4M12 7h8M12 12h5M12 17h7",
  nodes: "M4 4h16v7H4zM4 13h16v7H4zM8 7.5h.01M8 16.5h.01",
  stacks: "m12 3 9 5-9 5-9-5zM3 12l9 5 9-5M3 16l9 5 9-5",
  services: "m12 3 8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5 8-4.5M12 12v9",
  logs: "M4 6h16M4 10h10M4 14h16M4 18h7",
  events: `${CIRCLE}M12 7v5l3 2`,
  audit: "m12 3 8 3v6c0 4.5-3.5 7.5-8 9-4.5-1.5-8-4.5-8-9V6zM9 12l2 2 4-4",
  volumes: "M4 6a8 3 0 1 0 16 0A8 3 0 1 0 4 6v12a8 3 0 0 0 16 0V6M4 12a8 3 0 0 0 16 0",
  domains: `${CIRCLE}M3 12h18M12 3c5 5 5 13 0 18-5-5-5-13 0-18`,
  map: "M10 3h4v4h-4zM3 17h4v4H3zM17 17h4v4h-4zM11 7 6 17M13 7l5 10M7 19h10",
  ok: `${CIRCLE}M8 12.5l3 3 5-6`,
  warning: "M12 4 2.5 20h19zM12 10v4M12 17h.01",
  error: `${CIRCLE}M12 7.5v5M12 16h.01`,
  copy: "M9 9h11v11H9zM5 15H4V4h11v1",
  copied: "m5 13 4 4L19 7",
};

/** Renders an icon that is hidden from screen readers, so the text beside it has to say the same. */
export const Icon = ({ name }) => html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true"><path d=${PATHS[name]} /></svg>`;
