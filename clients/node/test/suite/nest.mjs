import "reflect-metadata";
import { Readable } from "node:stream";
import { All, Controller, Module, Req, Res, UseGuards } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { CurfewModule, CurrentSession, requireLogin, Sessions } from "curfew/nest";
import { devicesPage } from "curfew/web";
import { CORS, GUARDS, PORT, ROUTES, run, SETTINGS, write } from "./shop.mjs";
import { addSockets } from "./sockets.mjs";

// JavaScript has no syntax for these decorators.
class Shop {}
for (const route of [...ROUTES, "devices"]) {
  Shop.prototype[route] = async (session, request, response) => {
    const tools = { makeGuard: requireLogin, json: () => request.body };
    const result = await (route === "devices" ? devicesPage(session, request) : run(request.url, session, tools));
    if (response.raw === undefined) return write(response, result);
    return response
      .code(result.status)
      .headers(result.headers)
      .send(typeof result.body === "string" ? result.body : Readable.from(result.body));
  };
  [CurrentSession(), Req(), Res()].forEach((decorate, index) => decorate(Shop.prototype, route, index));
  const guards = route in GUARDS ? [UseGuards(requireLogin(GUARDS[route]))] : [];
  Reflect.decorate(
    [All(route), ...guards],
    Shop.prototype,
    route,
    Object.getOwnPropertyDescriptor(Shop.prototype, route),
  );
}
Controller()(Shop);
class App {}
Module({ imports: [CurfewModule.forRoot(SETTINGS)], controllers: [Shop] })(App);

const { ExpressAdapter, FastifyAdapter } = await import(`@nestjs/platform-${process.argv[2]}`);
const app = await NestFactory.create(App, new (FastifyAdapter ?? ExpressAdapter)(), { logger: ["error", "warn"] });
app.enableCors(CORS);
addSockets(await app.listen(PORT, "127.0.0.1"), app.get(Sessions));
