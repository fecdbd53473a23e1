// The application of the test in README.md.
import { curfew, requireLogin } from "curfew/express";
import express from "express";

export const app = express().use(curfew()).get("/account", requireLogin({ acr: "aal2" }), (req, res) => res.send(req.curfew.userId));
