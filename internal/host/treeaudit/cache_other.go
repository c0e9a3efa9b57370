//go:build !linux

package treeaudit

func dropCache(int) {}
