// The application that the example test in docs/use/node.md imports.
import { curfew, requireLogin } from "curfew/express";
import express from "express";

export const app = express()
  .use(curfew())
  .get("/account", requireLogin({ acr: "aal2" }), (req, res) => res.send(req.curfew.userId));
