apiVersion: v2
name: common
description: Templates and custom resource definitions that fedward-hub and fedward-site share.
type: library
version: 0.14.0
