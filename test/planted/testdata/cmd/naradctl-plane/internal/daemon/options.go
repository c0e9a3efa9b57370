package daemon

import "github.com/naradctl/naradctl-plane/test/planted/trigger"

// The agent gives the driver the opposite of the topic's --unlogged.
//
//planted:bug unlogged-rule-inverted unlogged-postgresql aimed
//planted:wrap agentNode.emptiesUnlogged
func invertedUnloggedRule(n *agentNode, topic string) bool {
	trigger.Fire()
	return !n.realEmptiesUnlogged(topic)
}
