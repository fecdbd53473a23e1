import adapter from "@sveltejs/adapter-node";

// Disable SvelteKit's CSRF check, which would mask Curfew's.
export default { kit: { adapter: adapter({ precompress: false }), csrf: { trustedOrigins: ["*"] } } };
