import adapter from "@sveltejs/adapter-node";
import { sveltekit } from "@sveltejs/kit/vite";

// Disable SvelteKit's CSRF check, which would mask Curfew's.
const options = { adapter: adapter({ precompress: false }), csrf: { trustedOrigins: ["*"] } };

export default { plugins: [sveltekit(options)], logLevel: "error" };
