"""Tomcat with Redisson's session manager, which Curfew doesn't support. The row checks that `doctor` says so."""

import json
import re
from pathlib import Path

from servers import Server, run
from spring import JAVA_OPTIONS
from tried import install, php
from tried.journey import Browser
from tried.site import Site, Store
from wire import until

PACKAGES = ["org.apache.tomcat.embed:tomcat-embed-core:10.1.59", "org.redisson:redisson-tomcat-10:3.52.0"]
DEPENDENCY = "<dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version></dependency>"
PROJECT = """<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>tried</groupId><artifactId>redisson</artifactId><version>1</version>
  <dependencies>{}</dependencies>
</project>"""
SOURCE = """
import jakarta.servlet.http.*;
import org.apache.catalina.startup.Tomcat;
import org.redisson.tomcat.RedissonSessionManager;

public class Shop extends HttpServlet {
    @Override
    protected void doGet(HttpServletRequest request, HttpServletResponse response) throws java.io.IOException {
        switch (request.getServletPath()) {
            case "/login" -> request.getSession().setAttribute("user", "ada");
            case "/logout" -> request.getSession().invalidate();
            case "/me" -> response.getWriter().print(request.getSession().getAttribute("user"));
            default -> response.setStatus(404);
        }
    }

    public static void main(String[] arguments) throws Exception {
        var tomcat = new Tomcat();
        tomcat.setPort(Integer.parseInt(arguments[0]));
        tomcat.getConnector().setProperty("address", "127.0.0.1");
        var manager = new RedissonSessionManager();
        manager.setConfigPath(arguments[1]);
        var context = tomcat.addContext("", null);
        context.setManager(manager);
        Tomcat.addServlet(context, "shop", new Shop()).addMapping("/");
        tomcat.start();
        tomcat.getServer().await();
    }
}
"""


def build(folder: Path) -> None:
    dependencies = "".join(DEPENDENCY.format(*package.split(":")) for package in PACKAGES)
    (folder / "pom.xml").write_text(PROJECT.format(dependencies))
    (folder / "Shop.java").write_text(SOURCE)
    download = ["mvn", "--batch-mode", "--quiet", "dependency:copy-dependencies", "-DoutputDirectory=lib"]
    run(download, folder, {"MAVEN_OPTS": " ".join(JAVA_OPTIONS)})
    run(["javac", "-cp", "lib/*", "Shop.java"], folder)


def start(site: Site, store: Store) -> Server:
    folder, port = install.once("redisson", [*PACKAGES, SOURCE], build), next(site.ports)
    settings, (store_port, password) = site.new_folder() / "redisson.yaml", php.port_and_password(store)
    client = {"address": f"redis://127.0.0.1:{store_port}", "password": password, "connectionMinimumIdleSize": 1}
    settings.write_text(json.dumps({"singleServerConfig": client}))
    command = ["java", *JAVA_OPTIONS, "-cp", f"{folder}:{folder}/lib/*", "Shop", str(port), str(settings)]
    server = site.launch(command, {}, port)
    server.wait_for("/", 404)
    return server


def try_out(site: Site) -> None:
    with site.check("login and logout work with Redis"):
        browser = Browser(start(site, site.redis))
        for path, user in [("/login", "ada"), ("/logout", "null")]:
            browser.open(path).expect(200)
            assert browser.open("/me").text == user
        browser.server.kill()
    tomcat = start(site, php.behind_haproxy(site))
    with site.check("a login fails with Curfew"):
        tomcat.send("GET /login", {}).expect(500)
    with site.check("doctor reports that Redisson's session manager is unsupported"):
        until("doctor reports rejected commands", lambda: "[application_refused]" in site.doctor())
        report = site.doctor()
        assert "Redisson" in report and re.search("unsupported|(not|n't) support", report), report
