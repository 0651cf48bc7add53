// The stream of the fleet's documents. All tabs share one, because browsers allow six connections to a
// host over HTTP/1.1, and each stream occupies one of them.

/** Tells of each event: "open", "fleet" with its text, "lost" while the browser tries again, "refused". */
export function listen(tell) {
  const events = new EventSource(new URL("../../v1/fleet/events", import.meta.url));
  events.addEventListener("open", () => tell("open"));
  events.addEventListener("fleet", (event) => tell("fleet", event.data));
  events.addEventListener("error", () => {
    tell(events.readyState === EventSource.CLOSED ? "refused" : "lost");
  });
  return events;
}

/** The same, through the stream of all tabs where the browser has shared workers. */
export function listenTogether(tell) {
  if (!window.SharedWorker) return void listen(tell);
  const worker = new SharedWorker(new URL("worker.js", import.meta.url), { type: "module" });
  worker.addEventListener("error", () => listen(tell), { once: true });
  worker.port.onmessage = ({ data: { kind, text } }) => tell(kind, text);
  addEventListener("pagehide", () => worker.port.postMessage("closed"), { once: true });
}
