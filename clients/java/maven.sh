# shellcheck shell=sh
# Runs Maven with JVM options that make a short build cheaper.
maven() {
    MAVEN_OPTS="-XX:TieredStopAtLevel=1 ${MAVEN_OPTS:--XX:+UseSerialGC}" mvn --batch-mode --no-transfer-progress "$@"
}
