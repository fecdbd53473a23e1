package example.curfew.internal.feed;

import example.curfew.internal.json.JsonObject;
import example.curfew.internal.json.MalformedException;

/** The fields in which a node reports its own freshness. {@code bootMs} is the node's boot clock. */
record Freshness(
        long index, boolean fresh, long stalenessMs, long maxStalenessMs, String boot, long bootMs, long clusterMs) {
    static Freshness parse(JsonObject message) throws MalformedException {
        return new Freshness(message.integer("index"), message.bool("fresh"), message.integer("staleness_ms"),
                message.integer("max_staleness_ms"), message.string("boot"), message.integer("t_ms"),
                message.timestampMs("now"));
    }
}
