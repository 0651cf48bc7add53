// Keeps the one stream of all tabs.

import { listen } from "./stream.js";

const tabs = new Set();
let events = null;

function tell(kind, text) {
  for (const tab of tabs) tab.postMessage({ kind, text });
  // Each tab asks again.
  if (kind === "refused") end();
}

function end() {
  events?.close();
  events = null;
  tabs.clear();
}

self.addEventListener("connect", ({ ports: [tab] }) => {
  tabs.add(tab);
  tab.onmessage = () => {
    tabs.delete(tab);
    if (tabs.size === 0) end();
  };
  events ??= listen(tell);
});
