
// Runs the simulator, after wasm-bindgen's bindings. The first message is the module, compressed and in
// base64. Each later one gets an `answer`, a `refusal` of bad input, or a `crash`.
let loaded;

async function load(base64) {
  const bytes = Uint8Array.from(atob(base64), (character) => character.charCodeAt());
  const stream = new Response(bytes).body.pipeThrough(new DecompressionStream("gzip"));
  await wasm_bindgen({ module_or_path: await new Response(stream).arrayBuffer() });
}

// Panics throw their message, so a bare trap is most likely Rust's abort after a failed allocation.
const explain = (error) => (error instanceof WebAssembly.RuntimeError ? `it probably ran out of memory (${error})` : String(error));

onmessage = async ({ data }) => {
  if (!loaded) {
    loaded = load(data);
    return;
  }
  try {
    await loaded;
    postMessage({ answer: wasm_bindgen.answer(data.question, data.request) });
  } catch (error) {
    postMessage(typeof error === "string" ? { refusal: error } : { crash: explain(error) });
  }
};
