// Requests to the port that served this page. The browser adds the cookie of the login.

/** JSON from this port. */
export const get = (path) => request(path, { headers: { accept: "application/json" } });

/** A write. The content type makes browsers refuse it to other sites. */
export const post = (path, body) => request(path, {
  method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body),
});

/** Gives each server-sent event to `receive`, and fails at the end. `EventSource` would hide the reason. */
export async function watch(path, signal, receive) {
  const reader = (await send(path, { signal })).body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const lines = (rest + part.value).split("\n");
    rest = lines.pop();
    for (const line of lines.filter((it) => it.startsWith("data: "))) receive(JSON.parse(line.slice(6)));
  }
  throw new Error("the stream has ended");
}

const request = async (path, options) => bodyOf(await send(path, options));

/** A proxy in front of this port answers as it likes. */
const bodyOf = (response) => response.json().catch((error) => {
  if (error instanceof SyntaxError) return null;
  throw error;
});

async function send(path, options) {
  let response;
  try {
    response = await fetch(path, { ...options, credentials: "same-origin", cache: "no-store" });
  } catch {
    throw new Error("this address does not answer");
  }
  // The page asks for the token.
  if (response.status === 401) location.reload();
  if (response.ok) return response;
  const body = await bodyOf(response);
  const error = new Error(body?.detail ?? body?.title ?? `the answer is ${response.status}`);
  throw Object.assign(error, { code: body?.code });
}
