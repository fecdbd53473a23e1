import adapter from "@sveltejs/adapter-node";

// The check of SvelteKit would hide that of the package.
export default { kit: { adapter: adapter({ precompress: false }), csrf: { trustedOrigins: ["*"] } } };
